// Runs the cases of cases.mjs side by side on the cluster that `cargo xtask zoo` started, and prints
// a Markdown table. It fails if a good release was rolled back, or if a case could not be run.

import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { writeFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { parseArgs, promisify } from "node:util";

import { CASES } from "./cases.mjs";
import { Users } from "./users.mjs";

const APPLICATION = fileURLToPath(new URL(".", import.meta.url));

/** How long the old release serves users before the new one is pushed. */
const BEFORE_SECONDS = 15;
const ROLLOUT_SECONDS_MAX = 30 * 60;

/** How long a deployed release is observed, unless something stops it earlier. */
const AFTER_SECONDS = { bad: 120, good: 20 };

const { values: options, positionals: names } = parseArgs({
  options: { "at-once": { type: "string", default: "10" }, bake: { type: "string", default: "30s" } },
  allowPositionals: true,
});

async function swell(...words) {
  const { stdout } = await promisify(execFile)(process.env.ZOO_PROGRAM, words);
  return stdout;
}

async function get(path) {
  const answer = await fetch(process.env.SWELL_ADDR + path, { headers: { authorization: `Bearer ${process.env.SWELL_TOKEN}` } });
  if (!answer.ok) throw new Error(`GET ${path}: ${answer.status} ${await answer.text()}`);
  return answer.json();
}

/** Returns the first result of `look` that `isFinal`, or the last one after `seconds`. */
async function poll(seconds, look, isFinal) {
  const deadline = Date.now() + seconds * 1000;
  for (;;) {
    const seen = await look();
    if (isFinal(seen) || Date.now() > deadline) return seen;
    await sleep(2000);
  }
}

/** The file has no key about analysis. */
function pipelineFile(trial, release) {
  const lines = ["[build]", 'run = "true"', "[service.web]"];
  lines.push(`command = ${JSON.stringify([process.execPath, "shop.mjs", trial.name, release])}`);
  if (trial.protocol !== "none") {
    lines.push('ports = { http = "auto" }', 'env = { PORT = "${port.http}", ADDRESS = "${address}" }', 'health.port = "http"');
    if (trial.protocol !== "grpc") lines.push('health.http = "/healthz"');
  }
  lines.push("[deploy.production]", 'auto = ["main"]');
  if (release === "old") lines.push('bake = "0s"');
  else if (!trial.hasDefaultBakes) lines.push(`bake = "${options.bake}"`);
  return lines.join("\n");
}

async function push(trial, release, ...flags) {
  const file = `${trial.name}.toml`;
  await writeFile(file, pipelineFile(trial, release));
  const commit = randomBytes(20).toString("hex");
  await swell(
    "artifact",
    "push",
    trial.name,
    APPLICATION,
    "--file",
    file,
    "--commit",
    commit,
    "--ref",
    "refs/heads/main",
    ...flags,
  );
}

/** Returns the rollouts of a case, the newest first. */
async function rolloutsOf(trial) {
  return (await get(`/v1/rollouts?pipeline=${trial.name}`)).items;
}

/** A push returns when the release exists. Users who came then would find no service. */
async function deployOld(trial) {
  await push(trial, "old");
  const list = () => rolloutsOf(trial);
  const [first] = await poll(ROLLOUT_SECONDS_MAX, list, ([first]) => first?.ended);
  if (first?.state !== "deployed") throw new Error(`the old release of ${trial.name} was not deployed`);
}

async function secondRollout(trial) {
  const list = () => rolloutsOf(trial);
  const rollouts = await poll(60, list, (rollouts) => rollouts.length > 1);
  return rollouts.at(-2).id;
}

/** Returns a function that reads what has become of the rollout `id`. */
function observer(trial, id) {
  let share = 0;
  return async () => {
    const rollout = await get(`/v1/rollouts/${id}`);
    share = Math.max(share, rollout.traffic?.share ?? 0);
    const warnings = (rollout.warnings ?? []).map((warning) => warning.kind);
    const step = share > 0 ? ` at ${Math.round(share)}%` : "";
    const stopped = (outcome) => ({ outcome, warnings, isStopped: true });

    if (rollout.state === "rolled-back") return stopped(`rolled back${step}`);
    if (rollout.watch?.state === "rolled-back") return stopped("rolled back by the watch");
    if (rollout.watch?.state === "held") return stopped("held at half by the watch");
    if (rollout.paused) return stopped(`paused${step}`);
    if (rollout.ended) {
      const deployments = await get(`/v1/deployments?pipeline=${trial.name}`);
      if (deployments.items[0].flag_warning) warnings.push("flag");
    }
    return { outcome: rollout.state, warnings, hasEnded: rollout.ended, isComparing: rollout.watch?.state === "comparing" };
  };
}

function isCaught(trial, seen) {
  return Boolean(seen.isStopped || (trial.warns && seen.warnings.length > 0));
}

async function follow(trial, id, users) {
  const observe = observer(trial, id);
  const rollout = poll(ROLLOUT_SECONDS_MAX, observe, (seen) => seen.isStopped || seen.hasEnded);
  const [seen] = await Promise.all([rollout, trial.meanwhile?.({ users, swell })]);
  if (seen.isStopped) return seen;

  await trial.afterward?.({ users, swell });
  await poll(trial.isBad ? AFTER_SECONDS.bad : AFTER_SECONDS.good, observe, (seen) => isCaught(trial, seen));
  return poll(ROLLOUT_SECONDS_MAX, observe, (seen) => !seen.isComparing);
}

async function runCase(trial) {
  await swell("pipeline", "create", trial.name, "--repo", "zoo");
  await deployOld(trial);
  const users = new Users(process.env.ZOO_GATEWAY_PORT, `web.${trial.name}.production`, trial);
  await sleep(BEFORE_SECONDS * 1000);

  await push(trial, "new", "--detach");
  const id = await secondRollout(trial);
  const seen = await follow(trial, id, users);
  const harmed = await users.stop();
  await writeFile(`${trial.name}.txt`, (await swell("why", id)) + (await swell("status", trial.name)));
  return { trial, ...seen, harmed, sent: users.sent };
}

/** Stops the instances of a finished case, so that they leave the machine to the others. */
async function clear(trial) {
  const newest = async () => (await rolloutsOf(trial))[0];
  const rollout = await newest();
  if (rollout.paused) await swell("abort", rollout.id);
  await poll(120, newest, (rollout) => rollout.ended);
  await swell("undeploy", trial.name, "--env", "production", "--yes");
}

function row({ trial, outcome, warnings, harmed, sent }) {
  const warned = warnings.length > 0 ? `, with a warning (${warnings.join(", ")})` : "";
  const harm = trial.isBad && sent > 0 ? `${harmed} of ${sent}` : "";
  return `| ${trial.isBad ? "bad" : "good"} | ${trial.title} | ${outcome}${warned} | ${harm} |`;
}

function selectCases() {
  const known = CASES.map((trial) => trial.name);
  const unknown = names.find((name) => !known.includes(name));
  if (unknown) {
    console.error(`there is no case \`${unknown}\`; the cases are: ${known.join(", ")}`);
    process.exit(2);
  }
  return CASES.filter((trial) => names.length === 0 || names.includes(trial.name));
}

async function runAll(trials) {
  const length = (trial) => (trial.hasDefaultBakes ? 3 : 0) + (trial.afterward ? 1 : 0) + (trial.isBad && !trial.warns ? 0 : 1);
  const longestFirst = [...trials].sort((a, b) => length(b) - length(a));
  const results = new Map();
  const lane = async (_, number) => {
    await sleep(number * 2000);
    while (longestFirst.length > 0) {
      const trial = longestFirst.shift();
      results.set(trial, await runCase(trial));
      console.error(row(results.get(trial)));
      clear(trial).catch((error) => console.error(`${trial.name} keeps running: ${error.message}`));
    }
  };
  await Promise.all(Array.from({ length: Number(options["at-once"]) }, lane));
  return trials.map((trial) => results.get(trial));
}

const trials = selectCases();
await swell("repo", "create", "zoo");
const results = await runAll(trials);

console.log("\n| | Release | Outcome | Harmed requests |\n|---|---|---|---:|");
results.forEach((result) => console.log(row(result)));

const bad = results.filter((result) => result.trial.isBad);
const good = results.filter((result) => !result.trial.isBad);
const missed = bad.filter((result) => !isCaught(result.trial, result)).map((result) => result.trial.name);
const wronged = good.filter((result) => result.outcome.startsWith("rolled back"));
console.log(
  `\nBad releases: ${bad.filter((result) => result.isStopped).length} of ${bad.length} stopped. Missed: ${missed.join(" ") || "none"}.`,
);
console.log(
  `Good releases: ${good.filter((result) => result.outcome === "deployed").length} of ${good.length} deployed, ${wronged.length} rolled back.`,
);
process.exitCode = wronged.length > 0 ? 1 : 0;
