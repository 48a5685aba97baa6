// The actions on a volume: snapshots, restores and moves.
import { ArrowRightLeft, Camera, CircleX, History, Undo2 } from "lucide";
import { api, body, Problem } from "../api/client";
import type { Impact, RestoreRequest, TransferStart, Volume } from "../api/types";
import { fullTime } from "../text/format";
import { type Action, flag, type Input } from "./action.svelte";

const pathOf = ({ pipeline, environment, id }: Volume) => ({ pipeline, environment, id });
const needs = ({ pipeline, environment }: Volume) => ({ permission: "manage-data", pipeline, environment });
const nameOf = ({ service, environment }: Volume) => `${service} in ${environment}`;

/** The beginning of a command. `alone` says that the deployment has no other volume. */
function command(verb: string, { pipeline, environment, id }: Volume, alone: boolean) {
  return ["data", verb, pipeline, "--env", environment, ...(alone ? [] : ["--volume", id])];
}

function impactOf({ plan, consequences }: TransferStart): Impact {
  const moment = plan && {
    code: "moment",
    destructive: false,
    detail: `The data will be as it was on ${fullTime(plan.moment)}`,
  };
  return { dry_run: true, consequences: moment ? [moment, ...consequences] : consequences, more: 0 };
}

/** A time that the person has typed, in this browser's time zone. */
function timeOf(text: string): number {
  const at = new Date(text.replace(" ", "T")).getTime();
  if (at >= 0) return at;
  throw new Problem(400, `${text} is not a time.`, "Write one such as 2027-01-01 02:14:30.", false);
}

export const takeSnapshot = (volume: Volume, alone: boolean): Action => ({
  label: "Take snapshot",
  icon: Camera,
  title: `Take a snapshot of ${nameOf(volume)}`,
  effect: "This copies the data as it is now. The service keeps running, but may pause for a moment.",
  needs: { ...needs(volume), permission: "run-command" },
  command: () => command("snapshot", volume, alone),
  async run(_, headers) {
    const params = { path: pathOf(volume) };
    const { number } = await body(api.POST("/v1/volumes/{pipeline}/{environment}/{id}/snapshots", { params, headers }));
    return { done: `Snapshot ${number} is being taken.` };
  },
});

/** The parts that all restores share. `moment` gives the fields of the request that choose the data, and `flags` the same as flags. */
function restoring(volume: Volume, alone: boolean, moment: (input: Input) => RestoreRequest, flags: (input: Input) => string[]) {
  function send(input: Input, dry_run: boolean, headers?: Record<string, string>) {
    const { texts, why, forced, discards } = input;
    const request = { ...moment(input), to: texts.to, why, allow_revoked_secrets: forced, allow_data_loss: discards };
    const params = { path: pathOf(volume), query: { dry_run } };
    return body(api.POST("/v1/volumes/{pipeline}/{environment}/{id}/restores", { params, headers, body: request }));
  }
  return {
    label: "Restore",
    icon: History,
    needs: needs(volume),
    danger: true,
    reason: "optional",
    force: { code: "snapshot_secret_revoked", label: "Restore although the password in the snapshot was revoked" },
    command: (input) => [
      ...command("restore", volume, alone),
      ...flags(input),
      ...flag("--to", input.texts.to),
      ...(input.forced ? ["--allow-revoked-secrets"] : []),
    ],
    dryRun: async (input) => impactOf(await send(input, true)),
    async run(input, headers) {
      await send(input, false, headers);
      return { done: "The restore has begun." };
    },
  } satisfies Partial<Action>;
}

const targetField = ({ target }: Volume) => ({ name: "to", label: "Target", placeholder: `Optional. The data is on ${target}.` });
const showsPlan = "You see what that gives up before anything changes.";

export const restore = (volume: Volume, alone: boolean): Action => ({
  ...restoring(
    volume,
    alone,
    ({ texts }) => ({ at: texts.at ? timeOf(texts.at) : undefined, before: texts.before }),
    ({ texts }) => [...flag("--at", texts.at), ...flag("--before", texts.before)],
  ),
  title: `Restore the data of ${nameOf(volume)}`,
  effect: `This replaces the data with that of an earlier moment. ${showsPlan}`,
  choice: {
    label: "Moment",
    options: [
      ["at", "A time"],
      ["before", "Before a rollout"],
      ["newest", "The newest data that was saved"],
    ],
  },
  fields: [
    targetField(volume),
    {
      name: "at",
      when: "at",
      label: "Time, in your time zone",
      placeholder: "2027-01-01 02:14:30",
      required: true,
      pattern: String.raw`\d{4}-\d\d-\d\d \d\d:\d\d(:\d\d(\.\d{1,3})?)?`,
    },
    { name: "before", when: "before", label: "Rollout", placeholder: "r7", required: true, pattern: "r[0-9]+" },
  ],
});

export const restoreSnapshot = (volume: Volume, alone: boolean, snapshot: number): Action => ({
  ...restoring(
    volume,
    alone,
    () => ({ snapshot }),
    () => ["--snapshot", `${snapshot}`],
  ),
  title: `Restore snapshot ${snapshot} of ${nameOf(volume)}`,
  effect: `This replaces the data with the snapshot. ${showsPlan}`,
  fields: [targetField(volume)],
});

export const undoRestore = (volume: Volume, alone: boolean): Action => ({
  ...restoring(
    volume,
    alone,
    () => ({ undo: true }),
    () => ["--undo"],
  ),
  label: "Undo restore",
  icon: Undo2,
  title: `Undo the restore of ${nameOf(volume)}`,
  effect: `This brings back the data that the last restore replaced. ${showsPlan}`,
});

export function moveData(volume: Volume, alone: boolean): Action {
  function send({ texts: { to = "" }, why, discards }: Input, dry_run: boolean, headers?: Record<string, string>) {
    const params = { path: pathOf(volume), query: { dry_run } };
    const request = { to, why, allow_data_loss: discards };
    return body(api.POST("/v1/volumes/{pipeline}/{environment}/{id}/moves", { params, headers, body: request }));
  }
  return {
    label: "Move",
    icon: ArrowRightLeft,
    title: `Move the data of ${nameOf(volume)}`,
    effect: `This copies the data from ${volume.target} while the service runs. It then stops the service, copies the rest, and starts it on the new target.`,
    needs: needs(volume),
    reason: "optional",
    fields: [{ name: "to", label: "New target", placeholder: "web-2", required: true }],
    command: ({ texts }) => [...command("move", volume, alone), ...flag("--to", texts.to)],
    dryRun: async (input) => impactOf(await send(input, true)),
    async run(input, headers) {
      await send(input, false, headers);
      return { done: "The move has begun." };
    },
  };
}

export const cancelTransfer = (volume: Volume, alone: boolean, kind: string): Action => ({
  label: `Cancel ${kind}`,
  icon: CircleX,
  title: `Cancel the ${kind} of ${nameOf(volume)}`,
  effect: `This ends the ${kind}. The data on ${volume.target} stays as it is, and the service runs on it.`,
  needs: needs(volume),
  command: () => command("cancel", volume, alone),
  async run(_, headers) {
    await body(api.POST("/v1/volumes/{pipeline}/{environment}/{id}/cancel", { params: { path: pathOf(volume) }, headers }));
    return { done: `The ${kind} is canceled.` };
  },
});
