// The actions that start, stop and resolve the runs of tasks.
import { CircleStop, Gavel, Play } from "lucide";
import { api, body } from "../api/client";
import type { Task, TaskDecision } from "../api/types";
import { to } from "../shell/router.svelte";
import { type Action, flag } from "./action.svelte";

export const runNow = (pipeline: string, environment: string, task: string): Action => ({
  label: "Run now",
  icon: Play,
  title: `Run ${task} in ${environment}`,
  effect: `This runs ${task} once on one target, with the stable release of ${pipeline}. Its schedule does not change.`,
  needs: { permission: "run-command", pipeline, environment },
  command: () => ["run", pipeline, "--env", environment, ...flag("--task", task), "--detach"],
  async run(_, headers) {
    return { go: to.task((await body(api.POST("/v1/tasks", { body: { pipeline, environment, task }, headers }))).id) };
  },
});

export const cancel = ({ id, pipeline, environment, rollout }: Task): Action => ({
  label: "Cancel task",
  icon: CircleStop,
  title: `Cancel task ${id}`,
  effect:
    "This stops the command, or keeps it from starting. What it has done so far is not undone." +
    (rollout ? ` Rollout ${rollout} needs this task to succeed.` : ""),
  needs: { permission: "run-command", pipeline, environment },
  danger: true,
  reason: "optional",
  command: () => ["task", "cancel", id],
  async run({ why }, headers) {
    await api.POST("/v1/tasks/{id}/cancel", { params: { path: { id } }, body: { why }, headers });
    return { done: `Task ${id} is being canceled.` };
  },
});

export const resolve = ({ id, pipeline, environment, rollout }: Task): Action => ({
  label: "Resolve",
  icon: Gavel,
  title: `Resolve task ${id}`,
  effect:
    "Nobody knows how much of its work the command did. Check what it changed, and record what you found." +
    (rollout ? ` If rollout ${rollout} still waits for it, the rollout takes your decision as the task's result.` : ""),
  needs: { permission: "run-command", pipeline, environment },
  reason: "required",
  choice: {
    label: "Decision",
    options: [
      ["succeeded", "Succeeded: it did all of its work"],
      ["failed", "Failed: it did not do its work"],
      ["retry", "Retry: it is safe to run it again"],
    ],
  },
  command: ({ choice }) => ["task", "resolve", id, choice || "DECISION"],
  async run({ choice, why = "" }, headers) {
    const request = { decision: choice as TaskDecision, why };
    await api.POST("/v1/tasks/{id}/resolve", { params: { path: { id } }, body: request, headers });
    return { done: choice === "retry" ? `Task ${id} runs again.` : `Task ${id} is recorded as ${choice}.` };
  },
});
