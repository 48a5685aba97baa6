// A day at a small company, played on a real cluster: the data for screenshots, and for work on the dashboard.

import { isOnTrial, isRolledBack, Pipeline } from "./pipeline.mjs";
import { sendTraffic } from "./traffic.mjs";
import { until } from "./wait.mjs";

const AT_ONCE = 'waves = ["100%"]\nbake = "0s"\nkeep_warm = "0s"\nspread = "none"\nmax_unavailable = "100%"';
const AUTO = 'auto = ["main"]\n';
const EVERYWHERE = { staging: AUTO + AT_ONCE, production: AUTO + AT_ONCE };
const STAGING_FIRST = { ...EVERYWHERE, production: AT_ONCE };

const canary = (bake) => ({
  ...EVERYWHERE,
  production: `${AUTO}waves = [2, "50%", "100%"]\ntraffic = ["20%", "35%", "50%"]\nbake = "${bake}"`,
});

/** Plays the day on a cluster that has its people, and returns what is worth looking at. Traffic goes on until the cluster stops. */
export async function playScenario(cluster, { bake = "10m", say = () => {} } = {}) {
  say("targets and secrets");
  await addFleet(cluster);
  const create = (name, settings) => Pipeline.create(cluster, name, { deploy: EVERYWHERE, ...settings });
  const [storefront, checkout, search, billing, mailer] = await Promise.all([
    create("storefront", { latencyMs: 38, failing: 0.004 }),
    create("checkout", { latencyMs: 60, failing: 0.004 }),
    create("search", { latencyMs: 14 }),
    create("billing", { latencyMs: 45, service: 'secrets = { DATABASE_PASSWORD = "database_password" }' }),
    create("mailer"),
  ]);
  await addSecrets(cluster);

  say("the first releases");
  await Promise.all([
    storefront.ship("Show delivery dates on the product page", { by: "mei" }),
    checkout.ship("Remember the last shipping address", { by: "ada" }),
    search.ship("Rank products in stock first", { by: "jonas" }),
    billing.ship("Send invoices as PDF/A", { by: "priya" }),
    mailer.ship("Retry bounced mail for a day", { by: "mei" }),
  ]);
  const checkoutUsers = sendTraffic(cluster, "checkout", { perSecond: 70 });
  sendTraffic(cluster, "storefront", { perSecond: 30 });
  for (const name of ["search", "billing"]) sendTraffic(cluster, name, { perSecond: 2 });

  say("a bad canary, a failed build, and a release that waits in staging");
  await checkout.commit("Move tax rates into their own table", { by: "ada" });
  const bad = await checkout.push("Look up tax rates by region", {
    by: "jonas",
    failing: 0.04,
    latencyMs: 68,
    // A short bake has a short warm-up, so latencies are measured before the rollback.
    deploy: canary("1m"),
  });
  const failedBuild = await billing.built(await billing.push("Round tax once per invoice", { by: "ada", files: { BROKEN: "" } }));
  await search.commit("Index product synonyms", { by: "mei" });
  const staged = await search.push("Tolerate one typo in a query", { by: "jonas", deploy: STAGING_FIRST });
  await search.rollout(staged, undefined, "staging");
  await storefront.ship("Load reviews after the first paint", { by: "ada" });
  const rolledBack = await checkout.rollout(bad, isRolledBack);
  checkoutUsers();
  sendTraffic(cluster, "checkout", { perSecond: 3 });

  say("a flag and a task");
  await cluster.swell(["flag", "set", "storefront", "new-gallery", "--env", "production", "--on", "10%"], { as: "mei" });
  const command = ["/bin/sh", "-c", "echo Warmed the cache of 1,204 product pages"];
  const task = await cluster.post("/v1/tasks", { pipeline: "storefront", environment: "production", command }, { as: "priya" });
  await until("the task has ended", async () => (await cluster.get(`/v1/tasks/${task.id}`)).ended);

  say("a canary in progress, a running and a queued build, a freeze and a cordon");
  await storefront.commit("Resize product images on upload", { by: "jonas" });
  const good = await storefront.push("Serve product images as AVIF", {
    by: "mei",
    failing: 0.001,
    latencyMs: 33,
    deploy: canary(bake),
  });
  await storefront.rollout(good, undefined, "staging");
  const onTrial = await storefront.rollout(good, isOnTrial);
  const runningBuild = await mailer.push("Render templates ahead of time", { by: "priya", files: { SLOW: "" } });
  await until("the long build runs", async () => (await cluster.get(`/v1/builds/${runningBuild.id}`)).attempt_count > 0);
  const queuedBuild = await mailer.push("Add a one-click unsubscribe header", { by: "jonas", branch: "unsubscribe" });
  await cluster.swell(["env", "freeze", "staging", "--why", "Load test until 18:00"], { as: "priya" });
  await cluster.swell(["fleet", "cordon", "stage-2", "--why", "Replacing a disk"], { as: "priya" });
  return { onTrial, rolledBack, failedBuild, runningBuild, queuedBuild, task };
}

/** The address of every page, by a name for its picture. */
export function pagesOf({ onTrial, rolledBack, failedBuild, runningBuild, task }) {
  return {
    overview: "/",
    pipeline: "/ui/pipelines/storefront",
    build: `/ui/builds/${failedBuild.id}`,
    "build-running": `/ui/builds/${runningBuild.id}`,
    rollout: `/ui/rollouts/${rolledBack.id}`,
    "rollout-running": `/ui/rollouts/${onTrial.id}`,
    task: `/ui/tasks/${task.id}`,
    deployment: "/ui/deployments/storefront/production",
    fleet: "/ui/fleet",
    target: "/ui/targets/web-eu-1",
    environments: "/ui/environments",
    secrets: "/ui/secrets",
    teams: "/ui/teams",
    team: "/ui/teams/default",
    cluster: "/ui/cluster",
    activity: "/ui/activity",
  };
}

async function addFleet(cluster) {
  const add = (name, region, number, tier) => cluster.addTarget(name, { region, zone: "ab"[(number - 1) % 2], labels: { tier } });
  await Promise.all([
    ...[1, 2].map((number) => add(`stage-${number}`, "eu-west-1", number, "staging")),
    ...[1, 2, 3, 4].map((number) => add(`web-eu-${number}`, "eu-west-1", number, "production")),
    ...[1, 2, 3, 4].map((number) => add(`web-us-${number}`, "us-east-1", number, "production")),
  ]);
  for (const name of ["staging", "production"])
    await cluster.swell(["env", "create", name, "--select", `tier=${name}`], { as: "priya" });
}

async function addSecrets(cluster) {
  const set = (name, ...flags) =>
    cluster.swell(["secret", "set", name, ...flags], { as: "priya", input: `example-${Math.random()}` });
  await set("database_password", "--pipeline", "billing", "--services");
  await set("payment_api_key", "--shared", "--pipeline", "checkout", "--pipeline", "billing", "--services", "--branch", "main");
  await set(
    "payment_api_key",
    "--shared",
    "--keep-value",
    "--pipeline",
    "checkout",
    "--services",
    "--branch",
    "main",
    "--why",
    "Billing no longer charges cards",
  );
  await set("npm_token", "--shared", "--pipeline", "storefront", "--pipeline", "search", "--builds");
}
