// A page that has lost its server says so, and catches up by itself with what it has missed.

import assert from "node:assert/strict";

import { connection, settled } from "./support/browser.mjs";
import { Cable } from "./support/cable.mjs";
import { openShop } from "./support/pipeline.mjs";
import { suite } from "./support/suite.mjs";
import { until } from "./support/wait.mjs";

const staleNotice = (page) => page.getByRole("alert").filter({ hasText: "stale" });

async function becomesStale(page) {
  await staleNotice(page).waitFor();
  await connection(page, "Not live").waitFor();
}

async function catchesUp(page, text) {
  await page.getByRole("main").getByText(text).first().waitFor();
  await staleNotice(page).waitFor({ state: "detached" });
  await connection(page, /Live/).waitFor();
}

suite("a lost connection", async ({ cluster, browser, check }) => {
  const shop = await openShop(cluster);
  await shop.ship("Open the shop");

  for (const fault of ["cut", "silence"]) {
    await check(`after the cable's ${fault}, the page is stale and then shows what it missed`, async (open) => {
      const cable = await Cable.lay(cluster, browser.origin);
      const page = await open("/ui/pipelines/shop", { origin: cable.origin, expected: Cable.ERRORS });
      await settled(page);
      cable[fault]();
      await shop.ship(`Pushed during the ${fault}`);
      await becomesStale(page);
      await page.getByText("Open the shop").first().waitFor();
      cable.mend();
      await catchesUp(page, `Pushed during the ${fault}`);
    });
  }

  await check("after the server is killed, the page is stale and then live again, still signed in", async (open) => {
    const page = await open("/ui/pipelines/shop", { expected: Cable.ERRORS });
    await settled(page);
    await cluster.withoutServer(() => becomesStale(page));
    await shop.push("Pushed after the restart");
    await catchesUp(page, "Pushed after the restart");
  });

  await check("a running build's log continues after a cut, with each line once", async (open) => {
    const cable = await Cable.lay(cluster, browser.origin);
    const build = await shop.push("Count slowly", {
      branch: "count",
      build: 'for n in $(seq 3000); do echo "line $n."; sleep 0.3; done',
    });
    const page = await open(`/ui/builds/${build.id}`, { origin: cable.origin, expected: Cable.ERRORS });
    const numbers = async () =>
      [...(await page.getByRole("log").textContent()).matchAll(/line (\d+)\./g)].map(([, n]) => Number(n));
    await until("the log streams", async () => (await numbers()).length > 2);
    cable.cut();
    await becomesStale(page);
    const last = (await numbers()).at(-1);
    cable.mend();
    await until("the log continues", async () => (await numbers()).at(-1) > last + 3);
    const shown = await numbers();
    assert.deepEqual(
      shown,
      shown.map((_, place) => shown[0] + place),
    );
  });
});
