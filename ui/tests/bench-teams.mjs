// Measures a member's first view of the Overview on a site with many teams, for `cargo xtask bench teams`:
//
//     SWELL_PROGRAM=path/to/swell node tests/bench-teams.mjs [--quick]
//
// `swell-loadgen` must be in the same folder as `swell`. With --quick everything is small, and the figures mean nothing.

import assert from "node:assert/strict";

import { Browser } from "./support/browser.mjs";
import { Cluster } from "./support/cluster.mjs";
import { count, firstView, reporter } from "./support/measure.mjs";
import { addSimulatedTargets, LONG_TIMEOUT_MS, rollOut } from "./support/scale.mjs";
import { until } from "./support/wait.mjs";

const FULL = { people: 10_000, teams: 500, pipelines: 2_000, deployed: 60, runs: 5 };
const QUICK = { people: 100, teams: 5, pipelines: 20, deployed: 8, runs: 2 };
const size = process.argv.includes("--quick") ? QUICK : FULL;
const pipelinesOfTeam = size.pipelines / size.teams;
const report = reporter("teams");

/** Each has a token of its own, because a token's rate is limited. */
const WRITERS = Array.from({ length: 24 }, (_, number) => `writer-${number}`);

async function createMany(cluster, total, create) {
  let next = 0;
  const write = async (as) => {
    while (next < total) await create(next++, (route, body) => cluster.post(route, body, { as }));
  };
  await Promise.all(WRITERS.map(write));
}

async function growSite(cluster) {
  for (const name of WRITERS) await cluster.addToken(name, "admin");
  await cluster.post("/v1/environments", { name: "staging", selector: { tier: "staging" } });
  await addSimulatedTargets(cluster, "eu-west-1", "staging", 0, 12);

  console.error(`${size.teams} teams, ${size.pipelines} pipelines`);
  await createMany(cluster, size.teams, async (number, post) => {
    const team = `team-${number}`;
    await post("/v1/teams", { name: team, allow: { all_environments: true } });
    await post("/v1/repositories", { name: team, team });
  });
  await createMany(cluster, size.pipelines, (number, post) => {
    const team = `team-${Math.floor(number / pipelinesOfTeam)}`;
    return post("/v1/pipelines", { name: `service-${number}`, source: { hosted: team }, team });
  });

  console.error(`${size.people} people`);
  await createMany(cluster, size.people, async (number, post) => {
    const name = `person-${number}`;
    cluster.tokens[name] = (await post("/v1/tokens", { name, role: "member" })).token;
    await post("/v1/grants", { grantee: name, role: "developer", scope: { team: `team-${number % size.teams}` } });
  });

  console.error("the first rollouts");
  for (let number = 0; number < size.deployed; number++) await rollOut(cluster, `service-${number}`, "staging");
  await until("all are deployed", async () => (await cluster.get("/v1/overview?limit=1")).rollout_count === 0, LONG_TIMEOUT_MS);
}

await Cluster.run(async (cluster) => {
  const browser = await Browser.start(cluster);
  console.log(JSON.stringify({ versions: { chromium: browser.chromium.version() } }));
  await growSite(cluster);

  const views = [];
  const requests = [];
  for (let run = 0; run < size.runs; run++) {
    const page = await browser.open("/ui/teams", { as: `person-${run}` });
    // Signing in has changed the state. After this pause, the server no longer reuses its summary of the older one.
    await page.waitForTimeout(3000);
    views.push((await firstView(page, "/")).ms);
    requests.push(await page.evaluate(() => performance.getEntriesByName(`${location.origin}/v1/overview`)[0].duration));
    assert.equal(await page.getByRole("rowheader", { name: /^service-/ }).count(), pipelinesOfTeam);
    await page.context().close();
  }

  const note = `${count(size.people)} people, ${size.teams} teams, ${count(size.pipelines)} pipelines, ${size.deployed} deployed`;
  report("a member's first view of the Overview", views, "ms", 1000, note);
  report("its request for the overview", requests, "ms");
});
