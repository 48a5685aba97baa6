// The actions that start and stop builds.
import { CircleStop, Hammer, RotateCw } from "lucide";
import { api, body } from "../api/client";
import type { Build } from "../api/types";
import { to } from "../shell/router.svelte";
import { shortHash } from "../text/format";
import { type Action, flag } from "./action.svelte";

export const build = (pipeline: string): Action => ({
  label: "Build",
  icon: Hammer,
  title: `Build ${pipeline}`,
  effect:
    "This builds the newest commit of a branch or tag. If the pipeline file deploys that branch by itself, a rollout follows.",
  needs: { permission: "build", pipeline },
  fields: [{ name: "ref", label: "Branch or tag", placeholder: "The default branch" }],
  option: { label: "Build the commit again if it has a build already" },
  command: ({ texts, checked }) => ["build", pipeline, ...flag("--ref", texts.ref), ...(checked ? ["--again"] : [])],
  async run({ texts, checked }, headers) {
    const { id } = await body(api.POST("/v1/builds", { body: { pipeline, ref: texts.ref, again: checked }, headers }));
    return { go: to.build(id) };
  },
});

export const retry = ({ id, pipeline, commit }: Build): Action => ({
  label: "Retry build",
  icon: RotateCw,
  title: `Retry build ${id}`,
  effect: `This queues commit \`${shortHash(commit)}\` of ${pipeline} again. If it passes, it may be deployed like any other.`,
  needs: { permission: "build", pipeline },
  command: () => ["retry", id],
  async run(_, headers) {
    const queued = await body(api.POST("/v1/builds/{id}/retry", { params: { path: { id } }, headers }));
    return { go: to.build(queued.id), done: `Build ${queued.id} is queued.` };
  },
});

export const cancel = ({ id, pipeline }: Build): Action => ({
  label: "Cancel build",
  icon: CircleStop,
  title: `Cancel build ${id}`,
  effect: "This stops the build. It makes no release, and nothing is deployed.",
  needs: { permission: "build", pipeline },
  danger: true,
  reason: "optional",
  command: () => ["abort", id],
  async run({ why }, headers) {
    await api.POST("/v1/builds/{id}/cancel", { params: { path: { id } }, body: { why }, headers });
    return { done: `Build ${id} is being canceled.` };
  },
});
