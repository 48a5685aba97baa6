// The actions that change what a pipeline runs, and those that steer a rollout.
import { CircleStop, FastForward, Pause, Play, Rocket, RotateCw, Undo2 } from "lucide";
import { api, body } from "../api/client";
import type { Rollout } from "../api/types";
import { to } from "../shell/router.svelte";
import { type Action, flag } from "./action.svelte";

const migrationOptions: [string, string][] = [
  ["skip", "Skip it, because it ran before the restore"],
  ["run", "Run it"],
];

export const deploy = (pipeline: string, environment?: string, release?: string): Action => ({
  label: "Deploy",
  icon: Rocket,
  title: `Deploy ${pipeline}`,
  effect: "This starts a rollout of the chosen release.",
  needs: { permission: "deploy", pipeline, environment },
  reason: "optional",
  plan: { pipeline, environment, release },
  option: { label: "If the environment is frozen, wait for the end of the freeze" },
  urgent: "Skip every bake. Probes, approvals and freezes still apply",
  force: { code: "quarantined_elsewhere", label: "Deploy it although it was rolled back in another environment" },
  choice: { code: "migration_undecided", label: "Its migration", options: migrationOptions },
  command: ({ plan, choice, checked, forced, urgent }) => [
    "deploy",
    pipeline,
    ...flag("--env", plan?.environment),
    ...flag("--release", plan?.release),
    ...flag("--migration", choice || undefined),
    ...(checked ? ["--queue"] : []),
    ...(forced ? ["--force"] : []),
    ...(urgent ? ["--now"] : []),
  ],
  async run({ plan, why, choice, checked, forced, urgent, discards }, headers) {
    const request = {
      pipeline,
      queue: checked,
      migration: (choice || undefined) as "run" | "skip" | undefined,
      force: forced,
      now: urgent,
      allow_data_loss: discards,
      lift_hold: true,
      environment: plan!.environment,
      release: plan!.release,
      if_plan: plan!.digest,
      why,
    };
    return { go: to.rollout((await body(api.POST("/v1/rollouts", { body: request, headers }))).id) };
  },
});

/** The deploy that ends a detachment. It asks what the cluster cannot know after a restore. */
export const deployDetached = (pipeline: string, environment: string): Action => ({
  ...deploy(pipeline, environment),
  needs: { permission: "attach", pipeline, environment },
  effect:
    "This replaces what the targets have kept since the restore. The release gets the secrets and flags that the cluster has now.",
  choice: { label: "If the release has a migration", options: migrationOptions },
  option: { label: "Deploy it even if the targets run a newer release" },
  force: { code: "data_unlocated", label: "Start the service even if its directory is empty" },
  command: ({ plan, choice, checked, forced, urgent }) => [
    "deploy",
    pipeline,
    ...flag("--env", plan?.environment),
    ...flag("--release", plan?.release),
    ...flag("--migration", choice || undefined),
    ...(checked ? ["--allow-older"] : []),
    ...(forced ? ["--allow-empty-data"] : []),
    ...(urgent ? ["--now"] : []),
  ],
  async run({ plan, why, choice, checked, forced, urgent, discards }, headers) {
    const request = {
      pipeline,
      environment: plan!.environment,
      release: plan!.release,
      if_plan: plan!.digest,
      migration: choice as "run" | "skip",
      allow_older: checked,
      allow_empty_data: forced,
      now: urgent,
      allow_data_loss: discards,
      lift_hold: true,
      why,
    };
    return { go: to.rollout((await body(api.POST("/v1/rollouts", { body: request, headers }))).id) };
  },
});

const aftermath =
  "The release that is taken back is quarantined until somebody clears it. " +
  "Automatic deploys are put on hold until somebody resumes them or deploys another build by hand.";

export const rollBack = (pipeline: string, environment: string, release?: string): Action => ({
  label: "Roll back",
  icon: Undo2,
  title: `Roll back ${pipeline} in ${environment}`,
  effect: "A rollback skips the bakes, ignores a freeze, and replaces a deploy that is in progress. " + aftermath,
  needs: { permission: "roll-back", pipeline, environment },
  danger: true,
  reason: "optional",
  plan: { pipeline, environment, release, rollback: true },
  option: { label: "Keep the running versions of secrets" },
  command: ({ plan, checked }) => [
    ...["rollback", pipeline, "--env", environment, ...flag("--to", plan?.release)],
    ...(checked ? ["--keep-secrets"] : []),
  ],
  async run({ plan, why, checked }, headers) {
    const request = { pipeline, environment, to: plan!.release, why, keep_secrets: checked || undefined };
    return { go: to.rollout((await body(api.POST("/v1/rollbacks", { body: request, headers }))).id) };
  },
});

export const restart = (pipeline: string, environment: string): Action => ({
  label: "Restart",
  icon: RotateCw,
  title: `Restart ${pipeline} in ${environment}`,
  effect: "This replaces the instances by new ones of the same release, a few targets at a time. Cordoned targets are left out.",
  needs: { permission: "restart", pipeline, environment },
  reason: "optional",
  command: () => ["restart", pipeline, "--env", environment],
  async run({ why, discards }, headers) {
    await api.POST("/v1/restarts", { body: { pipeline, environment, why, allow_data_loss: discards }, headers });
    return { done: `${pipeline} is restarting in ${environment}.` };
  },
});

export const pause = ({ id, pipeline, release, environment }: Rollout): Action => ({
  label: "Pause",
  icon: Pause,
  title: `Pause rollout ${id}`,
  effect: `The rollout of ${release} to ${environment} stops before its next change, until a person resumes or aborts it.`,
  needs: { permission: "pause", pipeline, environment },
  reason: "optional",
  command: () => ["pause", id],
  async run({ why }, headers) {
    await api.POST("/v1/rollouts/{id}/pause", { params: { path: { id } }, body: { why }, headers });
    return { done: `Rollout ${id} is paused.` };
  },
});

export const resume = ({ id, pipeline, release, environment }: Rollout): Action => ({
  label: "Resume",
  icon: Play,
  title: `Resume rollout ${id}`,
  effect: `The rollout of ${release} to ${environment} continues. If a gate paused it, that bake is repeated.`,
  needs: { permission: "resume", pipeline, environment },
  command: () => ["resume", id],
  async run(_, headers) {
    await api.POST("/v1/rollouts/{id}/resume", { params: { path: { id } }, headers });
    return { done: `Rollout ${id} continues.` };
  },
});

export const promote = ({ id, pipeline, environment, release, wave, wait_code }: Rollout): Action => ({
  label: "Promote",
  icon: FastForward,
  title: `Promote rollout ${id}`,
  effect:
    wait_code === "region-unhealthy"
      ? `This lets ${release} enter the next region although its targets are not healthy. That needs the option below, and a reason.`
      : `This skips the current gate of wave ${wave}, so ${release} goes on without its verdict.`,
  needs: { permission: "skip-gate", pipeline, environment },
  reason: "optional",
  option: { label: "Go on even if targets are not healthy", needsReason: true },
  urgent: "Skip all later bakes too",
  command: ({ checked, urgent }) => ["promote", id, ...(urgent ? ["--all"] : []), ...(checked ? ["--force"] : [])],
  async run({ why, checked, urgent }, headers) {
    await api.POST("/v1/rollouts/{id}/promote", {
      params: { path: { id } },
      body: { why, force: checked, all: urgent },
      headers,
    });
    if (urgent) return { done: `Rollout ${id} skips its bakes.` };
    return { done: wait_code === "region-unhealthy" ? `Rollout ${id} continues.` : `Rollout ${id} has skipped its gate.` };
  },
});

export const skipRehearsal = ({ id, pipeline, environment, release }: Rollout): Action => ({
  label: "Skip rehearsal",
  icon: FastForward,
  title: `Skip the rehearsal of rollout ${id}`,
  effect: `This runs the migration of ${release} on the real data of ${environment}, without trying it on a copy first.`,
  needs: { permission: "skip-gate", pipeline, environment },
  danger: true,
  reason: "required",
  command: () => ["promote", id],
  async run({ why }, headers) {
    await api.POST("/v1/rollouts/{id}/promote", { params: { path: { id } }, body: { why, force: false, all: false }, headers });
    return { done: `Rollout ${id} goes on without its rehearsal.` };
  },
});

export const acceptPlan = ({ id, pipeline, environment, release, rehearsal }: Rollout): Action => ({
  label: "Accept plan",
  icon: FastForward,
  title: `Accept the plan of rollout ${id}`,
  effect: `This deploys ${release} to ${environment}, although ${rehearsal?.doubts.join(", and ")}.`,
  needs: { permission: "skip-gate", pipeline, environment },
  reason: "optional",
  command: () => ["promote", id],
  async run({ why }, headers) {
    await api.POST("/v1/rollouts/{id}/promote", { params: { path: { id } }, body: { why, force: false, all: false }, headers });
    return { done: `Rollout ${id} goes on.` };
  },
});

export const keep = (pipeline: string, environment: string, id: string): Action => ({
  label: "Keep the new release",
  icon: FastForward,
  title: `Keep the release of rollout ${id}`,
  effect: "This gives all users to the new release and ends the watch, so nothing moves them back if it fails again.",
  needs: { permission: "skip-gate", pipeline, environment },
  reason: "optional",
  command: () => ["promote", id],
  async run({ why }, headers) {
    await api.POST("/v1/rollouts/{id}/promote", { params: { path: { id } }, body: { why, force: false, all: false }, headers });
    return { done: "The new release has all users." };
  },
});

export const abort = ({ id, pipeline, release, environment, stable, irreversible, data_at_risk }: Rollout): Action => ({
  label: "Abort",
  icon: CircleStop,
  title: `Abort rollout ${id}`,
  effect:
    `This stops the rollout of ${release} to ${environment}. ` +
    (stable ? `Traffic and all changed targets return to ${stable}.` : "No earlier release ran there, so its instances stop.") +
    ` ${aftermath}` +
    (data_at_risk ? ` Note that ${data_at_risk}.` : "") +
    (irreversible
      ? ` ${release} is marked irreversible: the earlier release may not work with the data that it has written.`
      : ""),
  needs: { permission: "abort", pipeline, environment },
  danger: true,
  reason: "optional",
  command: () => ["abort", id],
  async run({ why }, headers) {
    await api.POST("/v1/rollouts/{id}/abort", { params: { path: { id } }, body: { why }, headers });
    return { done: `Rollout ${id} is aborted.` };
  },
});
