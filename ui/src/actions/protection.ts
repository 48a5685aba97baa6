// The actions that let a rollout into a protected environment, and those that hold automatic deploys.
import { BadgeCheck, Hand, Play, Siren } from "lucide";
import { api } from "../api/client";
import { administer } from "../api/permissions.svelte";
import type { Rollout } from "../api/types";
import type { Action } from "./action.svelte";

export const approve = ({ id, pipeline, release, environment }: Rollout): Action => ({
  label: "Approve",
  icon: BadgeCheck,
  title: `Approve rollout ${id}`,
  effect: `This records that you approve ${release} for ${environment}. The rollout starts once it has all approvals and nothing else blocks it. You cannot approve a release that you pushed or asked for.`,
  needs: { permission: "approve", pipeline, environment },
  reason: "optional",
  review: id,
  command: () => ["approve", id],
  async run({ why }, headers) {
    await api.POST("/v1/rollouts/{id}/approve", { params: { path: { id } }, body: { why }, headers });
    return { done: `You approved rollout ${id}.` };
  },
});

export const overrideFreeze = ({ id, release, environment }: Rollout): Action => ({
  label: "Override freeze",
  icon: Siren,
  title: `Override the freeze for rollout ${id}`,
  effect: `This lets ${release} start in ${environment} during the freeze. Other rollouts keep waiting, and no approval is skipped.`,
  needs: administer,
  danger: true,
  reason: "required",
  command: () => ["override-freeze", id],
  async run({ why }, headers) {
    await api.POST("/v1/rollouts/{id}/override-freeze", { params: { path: { id } }, body: { why }, headers });
    return { done: `Rollout ${id} may start during the freeze.` };
  },
});

const holdPath = "/v1/environments/{name}/deployments/{pipeline}/hold";

export const hold = (pipeline: string, name: string): Action => ({
  label: "Hold automatic deploys",
  icon: Hand,
  title: `Hold automatic deploys of ${pipeline} to ${name}`,
  effect: `This stops automatic deploys until somebody resumes them or deploys another build by hand. An automatic rollout that has not started is canceled.`,
  needs: { permission: "hold", pipeline, environment: name },
  reason: "optional",
  command: () => ["hold", "set", pipeline, "--env", name],
  async run({ why }, headers) {
    await api.POST(holdPath, { params: { path: { name, pipeline } }, body: { why }, headers });
    return { done: `Automatic deploys of ${pipeline} to ${name} are on hold.` };
  },
});

export const liftHold = (pipeline: string, name: string): Action => ({
  label: "Resume automatic deploys",
  icon: Play,
  title: `Resume automatic deploys of ${pipeline} to ${name}`,
  effect: "Automatic deploys resume with the next release. Releases that were skipped during the hold are not deployed.",
  needs: { permission: "lift-hold", pipeline, environment: name },
  command: () => ["hold", "lift", pipeline, "--env", name],
  async run(_, headers) {
    await api.DELETE(holdPath, { params: { path: { name, pipeline } }, headers });
    return { done: `Automatic deploys of ${pipeline} to ${name} resume with the next release.` };
  },
});
