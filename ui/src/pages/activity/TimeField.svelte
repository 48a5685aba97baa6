<!-- A field for a local date and time, which is kept in a parameter of the address. -->
<script lang="ts">
  import { router } from "../../shell/router.svelte";
  import { timeParam } from "./filters";

  let { label, parameter, required = false }: { label: string; parameter: string; required?: boolean } = $props();

  const at = $derived(timeParam(parameter));
  const local = $derived(
    at === undefined ? "" : new Date(at - new Date(at).getTimezoneOffset() * 60_000).toISOString().slice(0, 19),
  );

  function change(value: string) {
    const chosen = new Date(value).getTime();
    if (chosen > 0) router.setParams({ [parameter]: String(chosen) });
    else if (!value && !required) router.setParams({ [parameter]: "" });
  }
</script>

<label class="field">
  {label}
  <input
    class={{ muted: at === undefined }}
    type="datetime-local"
    step="1"
    value={local}
    onchange={({ currentTarget }) => change(currentTarget.value)}
  />
</label>

<style>
  .muted:not(:focus) {
    color: var(--muted);
  }
</style>
