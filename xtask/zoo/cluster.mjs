// Drives the cluster of the trial, and reads what it did with a release. Each case has a pipeline of
// its own name.

import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { writeFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

export const GATEWAY_PORT = process.env.ZOO_GATEWAY_PORT;
export const ROLLOUT_SECONDS_MAX = 30 * 60;

export const execute = promisify(execFile);

/** Runs a command, which must succeed, and returns its output. */
export async function swell(...words) {
  const { stdout } = await execute(process.env.ZOO_PROGRAM, words);
  return stdout;
}

/** Returns all that a command printed, whatever its exit code. */
export async function outputOf(...words) {
  const { stdout, stderr } = await execute(process.env.ZOO_PROGRAM, words).catch((error) => error);
  return stdout + stderr;
}

export async function get(path) {
  const answer = await fetch(process.env.SWELL_ADDR + path, { headers: { authorization: `Bearer ${process.env.SWELL_TOKEN}` } });
  if (!answer.ok) throw new Error(`GET ${path}: ${answer.status} ${await answer.text()}`);
  return answer.json();
}

/** Returns the first result of `look` that `isFinal`, or the last one after `seconds`. */
export async function poll(seconds, look, isFinal) {
  const deadline = Date.now() + seconds * 1000;
  for (;;) {
    const seen = await look();
    if (isFinal(seen) || Date.now() > deadline) return seen;
    await sleep(2000);
  }
}

/** Makes a release of the files in `folder`, with a pipeline file of `lines`. */
export async function push(pipeline, folder, lines) {
  const file = `${pipeline}.toml`;
  await writeFile(file, lines.join("\n"));
  const commit = randomBytes(20).toString("hex");
  await swell("artifact", "push", pipeline, folder, "--file", file, "--commit", commit, "--ref", "refs/heads/main", "--detach");
}

/** Returns the rollouts of a pipeline, the newest first. */
async function rolloutsOf(pipeline) {
  return (await get(`/v1/rollouts?pipeline=${pipeline}`)).items;
}

/** Creates a pipeline, and waits until its first release is deployed. */
export async function deployFirst(pipeline, folder, lines) {
  await swell("pipeline", "create", pipeline, "--repo", "zoo");
  await push(pipeline, folder, lines);
  const list = () => rolloutsOf(pipeline);
  const [first] = await poll(ROLLOUT_SECONDS_MAX, list, ([first]) => first?.ended || first?.paused);
  if (first?.state !== "deployed") throw new Error(`the first release was not deployed: ${await outputOf("why", pipeline)}`);
}

/** Waits for the second rollout of a pipeline, and returns its id. */
export async function secondRollout(pipeline) {
  const list = () => rolloutsOf(pipeline);
  const rollouts = await poll(60, list, (rollouts) => rollouts.length > 1);
  return rollouts.at(-2).id;
}

/** Returns a function that reads what has become of the rollout `id`. */
export function observer(pipeline, id) {
  let share = 0;
  return async () => {
    const rollout = await get(`/v1/rollouts/${id}`);
    share = Math.max(share, rollout.traffic?.share ?? 0);
    const warnings = (rollout.warnings ?? []).map((warning) => warning.kind);
    const watch = rollout.watch?.state;
    const step = share > 0 ? ` at ${Math.round(share)}%` : "";
    const stopped = (outcome) => ({ outcome, warnings, share, watch, isStopped: true });

    if (rollout.state === "rolled-back") return stopped(`rolled back${step}`);
    if (watch === "rolled-back") return stopped("rolled back by the watch");
    if (rollout.paused) return stopped(`paused${step}`);
    if (rollout.ended) {
      const deployments = await get(`/v1/deployments?pipeline=${pipeline}`);
      if (deployments.items[0].flag_warning) warnings.push("flag");
    }
    return { outcome: rollout.state, warnings, share, watch, hasEnded: rollout.ended, isComparing: watch === "comparing" };
  };
}

/** Stops the instances of a finished case, so that they leave the machine to the others. */
export async function clear(pipeline) {
  const newest = async () => (await rolloutsOf(pipeline))[0];
  const rollout = await newest();
  if (rollout.paused) await swell("abort", rollout.id);
  await poll(120, newest, (rollout) => rollout.ended);

  const { items } = await get("/v1/deployments?limit=500");
  const own = [pipeline, `${pipeline}+db`, calleeOf(pipeline)];
  for (const name of own.filter((name) => items.some((deployment) => deployment.pipeline === name))) {
    await swell("undeploy", name, "--env", "production", "--yes");
  }
}

/** The pipeline of the service that a case calls, if it calls one. */
export function calleeOf(pipeline) {
  return `${pipeline}-auth`;
}
