// Measures the dashboard at scale, for `cargo xtask bench ui`, and prints the JSON lines that xtask/src/bench/mod.rs describes:
//
//     SWELL_PROGRAM=path/to/swell node tests/bench.mjs [--quick]
//
// `swell-loadgen` must be in the same folder as `swell`. With --quick everything is small, and the figures mean nothing.

import { Browser, load, settled } from "./support/browser.mjs";
import { Cluster } from "./support/cluster.mjs";
import { count, firstView, reporter } from "./support/measure.mjs";
import { FIRST_ERROR, growCluster, LONG_TIMEOUT_MS, rollOut } from "./support/scale.mjs";
import { until } from "./support/wait.mjs";

// One server has file descriptors for 17,000 agents.
const FULL = { servers: 3, targets: 50_000, pipelines: 2_000, deployed: 60, lines: 1_000_000, runs: 5 };
const QUICK = { servers: 1, targets: 600, pipelines: 80, deployed: 3, lines: 20_000, runs: 2 };
const size = process.argv.includes("--quick") ? QUICK : FULL;

const report = reporter("ui");

async function repeat(measure, runs = size.runs) {
  const results = [];
  while (results.length < runs) results.push(await measure(results.length));
  return results;
}

async function measurePages(page, routes) {
  for (const [name, route] of Object.entries(routes)) {
    const views = await repeat(() => firstView(page, route));
    const of = (pick) => views.map(pick);
    if (route === "/")
      report(
        "compressed size",
        of((view) => view.filesKB),
        "kB",
        200,
        "page, script, styles and font",
      );
    report(
      `${name}: first view`,
      of((view) => view.ms),
      "ms",
      1000,
    );
    report(
      `${name}: largest response`,
      of((view) => view.largest.kB),
      "kB",
      undefined,
      views[0].largest.path,
    );
    report(
      `${name}: elements`,
      of((view) => view.elements),
      "elements",
    );
  }
}

async function measureLog(page, route) {
  const times = await repeat(async () => {
    await page.goto(route);
    const isShown = (text) => document.querySelector("[role=log]")?.textContent.includes(text) && performance.now();
    return (await page.waitForFunction(isShown, FIRST_ERROR)).jsonValue();
  });
  report("opening a log at its first error", times, "ms", 500, `${count(size.lines)} lines; includes loading the page`);
}

async function measureEvents(cluster, page) {
  await load(page, "/");
  const shows = (wanted) => {
    return page.waitForFunction((wanted) => /frozen/i.test(document.body.textContent) === wanted && Date.now(), wanted);
  };
  const times = await repeat(async (run) => {
    const freezes = run % 2 === 0;
    // The page spaces out its requests, so each event waits until the page has come to rest.
    await page.waitForTimeout(1000);
    const [shown, sentAt] = [shows(freezes), Date.now()];
    await cluster.post(`/v1/environments/staging/${freezes ? "freeze" : "unfreeze"}`, freezes ? { why: "measuring" } : {});
    return (await (await shown).jsonValue()) - sentAt;
  }, 4 * size.runs);
  report("from an event to its pixel", times, "ms", 500, "a freeze on the Overview, from sending its request");
}

async function measureRollout(cluster, browser, page, name, routeOf) {
  const { id } = await rollOut(cluster, "api", "production");
  await page.goto(routeOf(id));
  await settled(page);
  await browser.chromium.startTracing(page, { categories: ["disabled-by-default-devtools.timeline", "__metadata"] });
  await until(`${id} has ended`, async () => (await cluster.get(`/v1/rollouts/${id}`)).ended, LONG_TIMEOUT_MS);
  const { traceEvents } = JSON.parse(await browser.chromium.stopTracing());
  const mainThreads = new Set(traceEvents.filter(({ args }) => args?.name === "CrRendererMain").map(({ tid }) => tid));
  const tasks = traceEvents.filter(({ name, tid }) => name === "RunTask" && mainThreads.has(tid));
  const longest = (field) => tasks.reduce((most, task) => Math.max(most, task[field] ?? 0), 0) / 1000;
  const note = `processor time; ${longest("dur").toFixed(0)} ms by the clock, on cores shared with servers and agents`;
  report(`${name}: longest task during a rollout to all targets`, [longest("tdur")], "ms", 50, note);
}

await Cluster.run(async (cluster) => {
  const browser = await Browser.start(cluster);
  console.log(JSON.stringify({ versions: { chromium: browser.chromium.version() } }));
  const { build, rollout, target } = await growCluster(cluster, size);
  const { targets_connected, pipeline_count } = await cluster.get("/v1/overview?limit=1");
  report("connected targets", [targets_connected], "targets", undefined, `${size.servers} servers; simulated agents`);
  report("pipelines", [pipeline_count], "pipelines", undefined, `${size.deployed} of them are deployed`);

  const page = await browser.open("/", { as: "admin" });
  await measurePages(page, {
    Overview: "/",
    Pipeline: "/ui/pipelines/api",
    Build: `/ui/builds/${build.id}`,
    Rollout: `/ui/rollouts/${rollout.id}`,
    Deployment: "/ui/deployments/api/production",
    Fleet: "/ui/fleet",
    Target: `/ui/targets/${target}`,
    Environments: "/ui/environments",
    Secrets: "/ui/secrets",
    Cluster: "/ui/cluster",
    Activity: "/ui/activity",
  });
  await measureLog(page, `/ui/builds/${build.id}`);
  await measureEvents(cluster, page);
  await measureRollout(cluster, browser, page, "Rollout", (id) => `/ui/rollouts/${id}`);
  await measureRollout(cluster, browser, page, "Fleet", () => "/ui/fleet");
  new Set(page.faults).forEach((fault) => console.error(fault));
}, size);
