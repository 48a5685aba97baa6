// Plays the scenario and takes a picture of every page, for `cargo xtask screenshots`:
//
//     SWELL_PROGRAM=path/to/swell node tests/screenshots.mjs OUT_DIR [DOCS_DIR]
//
// DOCS_DIR gets the few pictures that the documentation shows.

import path from "node:path";

import { Browser, DESKTOP, load, PHONE } from "./support/browser.mjs";
import { Cluster } from "./support/cluster.mjs";
import { addPeople } from "./support/pipeline.mjs";
import { pagesOf, playScenario } from "./support/scenario.mjs";
import { until } from "./support/wait.mjs";

const ON_A_PHONE = ["overview", "rollout", "rollout-running"];
const IN_DOCS = ["overview", "rollout", "build", "fleet"];

const [out, docs] = process.argv.slice(2);
if (!out) throw new Error("usage: node tests/screenshots.mjs OUT_DIR [DOCS_DIR]");

await Cluster.run(async (cluster) => {
  const [browser] = await Promise.all([Browser.start(cluster), addPeople(cluster)]);
  const scenario = await playScenario(cluster, { say: console.log });
  await until("the canary in progress has a curve", async () => {
    const { rounds } = await cluster.get(`/v1/rollouts/${scenario.onTrial.id}/analysis`);
    return rounds.at(-1).points.at(-1).watched_ms > 40_000;
  });
  const routes = pagesOf(scenario);

  async function photograph(names, suffix, options) {
    const page = await browser.open("/", options);
    for (const name of names) {
      await load(page, routes[name]);
      await page.waitForLoadState("networkidle", { timeout: 1500 }).catch(() => {});
      const take = (file, fullPage) => page.screenshot({ path: file, fullPage, animations: "disabled" });
      if (docs && suffix === "light" && IN_DOCS.includes(name)) await take(path.join(docs, `${name}.png`), false);
      await take(path.join(out, `${name}-${suffix}.png`), true);
    }
    await page.context().close();
    page.faults.forEach((fault) => console.error(fault));
  }

  for (const colorScheme of ["light", "dark"]) {
    await photograph(Object.keys(routes), colorScheme, { ...DESKTOP, colorScheme });
    await photograph(ON_A_PHONE, `phone-${colorScheme}`, { ...PHONE, colorScheme, deviceScaleFactor: 2 });
    const signIn = await browser.open("/", { as: null, colorScheme, expected: /401/ });
    await signIn.getByLabel("Token").waitFor();
    await signIn.screenshot({ path: path.join(out, `sign-in-${colorScheme}.png`) });
  }
  console.log(`The pictures are in ${out}`);
});
