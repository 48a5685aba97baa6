// Reads the filters of the Activity page from the address, and leaves out values that the server would refuse.
import { isName } from "../../api/client";
import { router } from "../../shell/router.svelte";

export function timeParam(name: string): number | undefined {
  return /^\d{1,14}$/.test(router.param(name)) ? Number(router.param(name)) : undefined;
}

export function nameParam(name: string): string | undefined {
  const text = router.param(name).trim().toLowerCase();
  return isName(text) ? text : undefined;
}
