// The suite of releases whose faults show in their own requests or processes. Their application
// has no state, so they cannot harm the old release.

import { writeFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

import { GATEWAY_PORT, ROLLOUT_SECONDS_MAX, deployFirst, observer, poll, push, secondRollout, swell } from "../cluster.mjs";
import { CASES } from "./cases.mjs";
import { Users } from "./users.mjs";

const APPLICATION = fileURLToPath(new URL(".", import.meta.url));

/** How long the old release serves users before the new one is pushed. */
const BEFORE_SECONDS = 15;

/** How long a deployed release is observed, unless something stops it earlier. */
const AFTER_SECONDS = { bad: 120, good: 20 };

/** The file has no key about analysis. Without `bake`, the release gets the default bakes. */
function pipelineFile(trial, release, bake) {
  const lines = ["[build]", 'run = "true"', "[service.web]"];
  lines.push(`command = ${JSON.stringify([process.execPath, "shop.mjs", trial.name, release])}`);
  if (trial.protocol !== "none") {
    lines.push('ports = { http = "auto" }', 'env = { PORT = "${port.http}", ADDRESS = "${address}" }', 'health.port = "http"');
    if (trial.protocol !== "grpc") lines.push('health.http = "/healthz"');
  }
  lines.push("[deploy.production]", 'auto = ["main"]');
  if (bake) lines.push(`bake = "${bake}"`);
  return lines;
}

function isCaught(trial, seen) {
  return Boolean(seen.isStopped || (trial.warns && seen.warnings.length > 0));
}

async function follow(trial, id, users) {
  const observe = observer(trial.name, id);
  const rollout = poll(ROLLOUT_SECONDS_MAX, observe, (seen) => seen.isStopped || seen.hasEnded);
  const [seen] = await Promise.all([rollout, trial.meanwhile?.({ users, swell })]);
  if (seen.isStopped) return seen;

  await trial.afterward?.({ users, swell });
  const seconds = trial.afterSeconds ?? (trial.isBad ? AFTER_SECONDS.bad : AFTER_SECONDS.good);
  await poll(seconds, observe, (seen) => isCaught(trial, seen));
  return poll(ROLLOUT_SECONDS_MAX, observe, (seen) => !seen.isComparing);
}

async function play(trial, { bake }) {
  await deployFirst(trial.name, APPLICATION, pipelineFile(trial, "old", "0s"));
  const users = new Users(GATEWAY_PORT, `web.${trial.name}.production`, trial);
  await sleep(BEFORE_SECONDS * 1000);

  await push(trial.name, APPLICATION, pipelineFile(trial, "new", trial.hasDefaultBakes ? undefined : bake));
  const id = await secondRollout(trial.name);
  const seen = await follow(trial, id, users);
  const harmed = await users.stop();
  await writeFile(`${trial.name}.txt`, (await swell("why", id)) + (await swell("status", trial.name)));
  return { trial, ...seen, harmed, sent: users.sent };
}

function row({ trial, outcome, warnings, harmed, sent }) {
  const warned = warnings.length > 0 ? `, with a warning (${warnings.join(", ")})` : "";
  const harm = trial.isBad && sent > 0 ? `${harmed} of ${sent}` : "";
  return `| ${trial.isBad ? "bad" : "good"} | ${trial.title} | ${outcome}${warned} | ${harm} |`;
}

function isWronged(result) {
  return !result.trial.isBad && result.outcome.startsWith("rolled back");
}

function summary(results) {
  const bad = results.filter((result) => result.trial.isBad);
  const good = results.filter((result) => !result.trial.isBad);
  const stopped = bad.filter((result) => result.isStopped);
  const missed = bad.filter((result) => !isCaught(result.trial, result)).map((result) => result.trial.name);
  const deployed = good.filter((result) => result.outcome === "deployed");
  return [
    `Bad releases: ${stopped.length} of ${bad.length} stopped. Missed: ${missed.join(" ") || "none"}.`,
    `Good releases: ${deployed.length} of ${good.length} deployed, ${results.filter(isWronged).length} rolled back.`,
  ];
}

export const STATELESS = {
  name: "stateless",
  cases: CASES,
  header: "| | Release | Outcome | Harmed requests |\n|---|---|---|---:|",
  length: (trial) => (trial.hasDefaultBakes ? 3 : 0) + (trial.afterward ? 1 : 0) + (trial.isBad && !trial.warns ? 0 : 1),
  play,
  row,
  summary,
  isAcceptable: (results) => !results.some(isWronged),
};
