// Runs one case with state, and records what happened. Each case has PostgreSQL as an accessory.

import { writeFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

import * as cluster from "../cluster.mjs";
import { queryOnce } from "./postgres.mjs";
import { VISITS_A_SECOND, Visitors } from "./visitors.mjs";

const APPLICATION = fileURLToPath(new URL(".", import.meta.url));
const MAKE_IMAGE = fileURLToPath(new URL("../../../tests/images/make.sh", import.meta.url));

/** How long the old release serves visitors before the push. Default bakes need a minute of them. */
const BEFORE_SECONDS = { usual: 30, defaultBakes: 65 };

/** How long nobody comes before a push at night, and after its rollout. */
const NIGHT_SECONDS = { before: 70, after: 50 };

/** How long a deployed release is observed, unless its case says otherwise. */
const AFTER_SECONDS = { bad: 40, good: 15 };

/** The periods before and after an automatic action whose failures are compared. */
export const MINUTE_MS = 60_000;

/** A request that waits this long is harmed, and so is a mail that is not sent by then. */
const PATIENCE_MS = { request: 3000, mail: 8000 };

/** The states of a watch that has done nothing. */
const PASSIVE = [undefined, "watching", "probation"];

const DATABASE = [
  "[accessory.db]",
  'image = "postgres"',
  'args = ["postgres", "-c", "fsync=off", "-c", "jit=off"]',
  "ports.sql = 5432",
  'data.pg = "/var/lib/postgresql/data"',
  'env = { PGUSER = "postgres", POSTGRES_HOST_AUTH_METHOD = "trust" }',
  'health.min_healthy = "0s"',
];

const has = (trial, part) => trial.parts?.includes(part);

/** Imports the image of PostgreSQL that the system tests use, which needs no registry. */
export async function importImage() {
  const { stdout } = await cluster.execute(MAKE_IMAGE, ["postgres"]);
  await cluster.swell("image", "import", stdout.trim(), "--name", "postgres");
}

function command(trial, release, role) {
  return `command = ${JSON.stringify([process.execPath, "store.mjs", trial.name, release, role])}`;
}

/** The probe is patient, because the cases share one machine. */
function webService(trial, release, role) {
  const lines = ["[build]", 'run = "true"', "[service.web]", command(trial, release, role), 'network = "private"'];
  lines.push('ports.http = "auto"', 'env = { PORT = "${port.http}", ADDRESS = "${address}" }', 'health.http = "/healthz"');
  if (!trial.hasDefaultProbes) lines.push('health.timeout = "20s"', 'health.min_healthy = "2s"');
  return lines;
}

function calleeFile(trial) {
  const deploy = ["[deploy.production]", 'auto = ["main"]', 'bake = "0s"'];
  return [...webService(trial, "old", "auth"), `proxy.callers = ["${trial.name}"]`, ...deploy];
}

/** The file has no key about analysis. The migration of the old release creates the tables. */
function pipelineFile(trial, release, bake) {
  const run = (role) => command(trial, release, role);
  const lines = [...webService(trial, release, "web"), ...(trial.service ?? []), ...DATABASE];
  if (has(trial, "worker")) lines.push("[service.worker]", run("worker"), 'network = "private"', 'health.min_healthy = "2s"');
  if (has(trial, "job")) lines.push("[task.report]", run("report"), 'cron = "* * * * *"');

  lines.push("[environment.production.env]", 'DATABASE_PORT = "5432"', 'MAIL_TOKEN = "valid"');
  if (has(trial, "callee")) lines.push(`AUTH_URL = "http://web.${cluster.calleeOf(trial.name)}.swell.internal/check"`);

  lines.push("[deploy.production]", 'auto = ["main"]', ...(trial.deploy ?? []));
  // A changed setting is deployed with the file of the old release.
  if (!trial.hasDefaultBakes) lines.push(`bake = "${release === "new" || trial.setting ? bake : "0s"}"`);
  if (release === "old" || trial.new?.migration) lines.push('before = "migrate"', "[task.migrate]", run("migrate"));
  return lines;
}

/** Runs statements as the superuser, on the target's port for the accessory. */
async function sql(trial, statements) {
  const instances = await cluster.get("/v1/discovery/prometheus");
  const accessory = instances.find((instance) => instance.labels.pipeline === `${trial.name}+db`);
  const [host, port] = accessory.targets[0].split(":");
  return queryOnce({ host, port, user: "postgres" }, statements);
}

/** Unless the case makes users wait, a timeout is the fault of this machine. */
function isHarmed(trial, { status, ms, isUseful }) {
  return trial.makesUsersWait ? !isUseful || ms > PATIENCE_MS.request : status > 0 && !isUseful;
}

/** Returns what users needed, as `{ at, isHarmed }`: their mails, the job's runs, or their requests. */
async function needsOf(trial, visitors) {
  if (has(trial, "worker")) {
    const rows = await sql(trial, "SELECT extract(epoch FROM queued) * 1000, state FROM mails");
    const mails = rows.map(([queued, state]) => ({ at: Number(queued) + PATIENCE_MS.mail, isHarmed: state !== "sent" }));
    return mails.filter((mail) => mail.at < Date.now());
  }
  if (has(trial, "job")) {
    const lines = (await cluster.swell("task", "ls", trial.name, "--env", "production")).split("\n");
    const runs = lines.filter((line) => line.includes("scheduled") && line.includes(`${trial.name}@2`));
    return runs.map((line) => ({ at: Date.now(), isHarmed: line.includes("failed") }));
  }
  return visitors.requests.map((request) => ({ at: request.at, isHarmed: isHarmed(trial, request) }));
}

async function serveOldRelease(trial, visitors) {
  await sleep(1000 * (trial.hasDefaultBakes && !trial.isAtNight ? BEFORE_SECONDS.defaultBakes : BEFORE_SECONDS.usual));
  const useful = visitors.requests.filter((request) => request.isUseful);
  if (useful.length < 0.75 * visitors.requests.length) {
    throw new Error(`the old release does not work: ${await cluster.outputOf("logs", trial.name, "--env", "production")}`);
  }
  if (trial.isAtNight) {
    visitors.rate = 0;
    await sleep(NIGHT_SECONDS.before * 1000);
  }
}

/** Starts the rollout under trial, and returns its id. */
async function change(trial, bake) {
  if (trial.setting) await cluster.swell("reconfigure", trial.name, "--env", "production", "--set", trial.setting, "--detach");
  else await cluster.push(trial.name, APPLICATION, pipelineFile(trial, "new", bake));
  return cluster.secondRollout(trial.name);
}

/** Returns an observer that also tells when Groundswell last acted, and which conditions it raised. */
function recorder(trial, id) {
  const observe = cluster.observer(trial.name, id);
  const conditions = new Set();
  let action = { state: "" };
  return async () => {
    const seen = await observe();
    const state = (seen.isStopped ? seen.outcome : "") + (PASSIVE.includes(seen.watch) ? "" : seen.watch);
    if (state !== action.state) action = { state, at: Date.now() };

    const { items } = await cluster.get("/v1/conditions");
    // The trial has no backups, whatever its releases do.
    const own = items.filter((condition) => condition.pipeline === trial.name && condition.kind !== "no-destination");
    for (const condition of own) if (condition.since) conditions.add(condition.kind);
    return { ...seen, actedAt: action.at, warnings: [...seen.warnings, ...conditions] };
  };
}

/** Observes the rollout and the time after it, and at least a minute after the last action. */
async function follow(trial, id, visitors) {
  const observe = recorder(trial, id);
  const until = (seconds, isFinal) => cluster.poll(seconds, observe, isFinal);
  const isNew = (request) => request.release === "new";
  const firstUsers = () => cluster.poll(300, () => visitors.requests.some(isNew), Boolean);
  await Promise.all([
    until(cluster.ROLLOUT_SECONDS_MAX, (seen) => seen.isStopped || seen.hasEnded),
    trial.meanwhile?.({ visitors, firstUsers, sql: (statements) => sql(trial, statements) }),
  ]);

  if (trial.isAtNight) {
    await sleep(NIGHT_SECONDS.after * 1000);
    visitors.rate = VISITS_A_SECOND;
  }
  await until(trial.afterSeconds ?? AFTER_SECONDS[trial.cause ? "bad" : "good"], (seen) => seen.isStopped);
  const isSettled = (seen) =>
    (seen.isStopped || seen.hasEnded) && !seen.isComparing && Date.now() > (seen.actedAt ?? 0) + MINUTE_MS;
  return until(cluster.ROLLOUT_SECONDS_MAX, isSettled);
}

/** Runs a case. It leaves what `swell why` and `swell status` said in a file of the case's name. */
export async function play(trial, { bake }) {
  if (has(trial, "callee")) await cluster.deployFirst(cluster.calleeOf(trial.name), APPLICATION, calleeFile(trial));
  await cluster.deployFirst(trial.name, APPLICATION, pipelineFile(trial, "old", bake));
  const visitors = new Visitors(cluster.GATEWAY_PORT, `web.${trial.name}.production`);
  try {
    await serveOldRelease(trial, visitors);
    const pushedAt = Date.now();
    const id = await change(trial, bake);
    const seen = await follow(trial, id, visitors);

    const why = (await cluster.outputOf("why", id)) + (await cluster.outputOf("why", trial.name));
    await writeFile(`${trial.name}.txt`, why + (await cluster.outputOf("status", trial.name)));
    const serving = visitors.requests.findLast((request) => request.release).release;
    // What is found after a rollout, such as a failing job, is no warning of the rollout itself.
    if (seen.warnings.length === 0 && /^warning: /m.test(why)) seen.warnings.push("warning");
    return { trial, ...seen, why, serving, needs: await needsOf(trial, visitors), pushedAt, endedAt: Date.now() };
  } finally {
    visitors.stop();
  }
}
