// Finds the action of the dashboard that carries out a remedy.
import type { Remedy, RemedyButton, Rollout, Task } from "../api/types";
import type { Action } from "./action.svelte";
import { clearQuarantine, cordon, uncordon, unfreeze } from "./administration";
import { drain, rebind } from "./instances";
import { approve, liftHold, overrideFreeze } from "./protection";
import { abort, acceptPlan, deploy, promote, resume, rollBack, skipRehearsal } from "./rollouts";
import { cancel, resolve } from "./tasks";

const plain: Record<string, (button: RemedyButton) => Action> = {
  deploy: ({ pipeline, environment, release }) => deploy(pipeline!, environment!, release ?? undefined),
  "roll-back": ({ pipeline, environment, release }) => rollBack(pipeline!, environment!, release ?? undefined),
  move: ({ pipeline, environment, id }) => rebind(pipeline!, environment!, id!),
  "lift-hold": ({ pipeline, environment }) => liftHold(pipeline!, environment!),
  "clear-quarantine": ({ environment, release }) => clearQuarantine(environment!, release!),
  unfreeze: ({ environment }) => unfreeze(environment!),
  cordon: ({ id }) => cordon(id!),
  uncordon: ({ id }) => uncordon(id!),
  drain: ({ id }) => drain(id!),
};

/** The dialogs of these actions describe the rollout or the task, so that must be loaded first. */
export const onRollout: Record<string, (rollout: Rollout) => Action> = {
  abort,
  resume,
  promote,
  approve,
  "override-freeze": overrideFreeze,
  "skip-rehearsal": skipRehearsal,
  "accept-plan": acceptPlan,
};
export const onTask: Record<string, (task: Task) => Action> = { "cancel-task": cancel, "resolve-task": resolve };

/** There is no action for a button that only a newer server knows. */
export function actionOf(button: RemedyButton, rollout?: Rollout, task?: Task): Action | undefined {
  if (button.action in onRollout) return rollout && onRollout[button.action](rollout);
  if (button.action in onTask) return task && onTask[button.action](task);
  return plain[button.action]?.(button);
}

/** What a hint says besides the sentences of its remedies, such as a cause. */
export function besides(hint: string, remedies: Remedy[]): string {
  const rest = remedies.reduce((text, remedy) => text.replace(remedy.text, ""), hint);
  return rest
    .split(";")
    .map((part) => part.trim())
    .filter((part) => part !== "" && part !== "or")
    .join("; ");
}
