// The short form: one tab follows a push and a bad canary without a reload, acts by keyboard, and survives a cut connection.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";

import { seriousFindings } from "./support/axe.mjs";
import { connection, settled, shows, title } from "./support/browser.mjs";
import { Cable } from "./support/cable.mjs";
import { act, goTo } from "./support/keyboard.mjs";
import { inTwoWaves, openShop } from "./support/pipeline.mjs";
import { suite } from "./support/suite.mjs";
import { sendTraffic } from "./support/traffic.mjs";
import { until } from "./support/wait.mjs";

/** A command that holds a build until `release` is called, so that no stage can pass before the page has shown it. */
function hold(number) {
  const sleep = `sleep 3000.${process.pid}${number}`;
  const find = () => Number(execFileSync("pgrep", ["--full", "--exact", sleep], { encoding: "utf8" }));
  return { command: `${sleep} || true`, release: async () => process.kill(await until("the build is held", find)) };
}

const wave = (page, number) =>
  page
    .getByRole("list", { name: "Waves" })
    .getByRole("listitem")
    .filter({ hasText: `Wave ${number}` });
const drawing = (chart) => chart.locator("canvas").evaluate((canvas) => canvas.toDataURL());

async function followBuild(page, shop) {
  const [inBuild, inTest] = [hold(1), hold(2)];
  const phases = {
    build: `echo first line; ${inBuild.command}; echo second line`,
    test: `${inTest.command}; make test`,
  };
  const build = await shop.push("Open the shop", { by: "mei", ...phases, ...inTwoWaves("1h") });
  const running = page.getByRole("article", { name: "Builds in progress" });
  for (const text of ["Open the shop", "Building"]) await shows(running, text);

  await running.getByRole("link", { name: build.id }).click();
  await shows(title(page), "Mei Tanaka");
  await shows(page.getByRole("log"), "first line");
  await inBuild.release();
  await shows(page.getByRole("log"), "second line");
  await shows(title(page), "Testing");
  await inTest.release();
  await shows(page.getByRole("log"), "15 passed");
  await shows(title(page), /Ready to deploy|Passed/);
}

async function followWaves(page) {
  await page.getByRole("navigation", { name: "Breadcrumb" }).getByRole("link", { name: "shop" }).click();
  await page.getByRole("list", { name: "Stages" }).getByRole("link", { name: "production" }).click();
  await shows(wave(page, 2), "1 waiting");
  await shows(wave(page, 1), "1 healthy");
  await shows(page.getByRole("group", { name: "Gate" }), /Baking|the bake/);
  await act(page, "Promote", { command: "swell promote r1" });
  await shows(wave(page, 2), "1 healthy");
  await shows(title(page), "Deployed");
}

async function followBadCanary(page, cluster, shop) {
  await page.getByRole("link", { name: "Overview" }).first().click();
  sendTraffic(cluster, "shop", { perSecond: 50 });
  await shop.push("Look up tax rates by region", inTwoWaves("1h"));
  await page.getByRole("link", { name: "shop@2 to production" }).first().click();
  const errors = page.getByRole("figure", { name: "Error rate" });
  await shows(errors, "shop@2");
  const harmless = await drawing(errors);
  assert.equal(await errors.getByText("over the limit").count(), 0);

  const instances = await cluster.get("/v1/discovery/prometheus?pipeline=shop");
  await fetch(`http://${instances.find(({ labels }) => labels.release === "shop@2").targets[0]}/break`);
  await shows(errors, "over the limit");
  await shows(page.getByRole("figure", { name: "Evidence" }), "over the limit");
  assert.notEqual(await drawing(errors), harmless);
  await shows(title(page), "Rolled back");
  await settled(page);
  assert.deepEqual(await seriousFindings(page), []);
}

suite("the story of a push", async ({ cluster, browser, check }) => {
  const shop = await openShop(cluster);

  await check("a push is built and deployed, and a bad canary is rolled back, without a reload", async (open) => {
    const page = await open("/");
    await settled(page);
    page.on("load", () => page.faults.push("the page was reloaded"));
    await followBuild(page, shop);
    await followWaves(page);
    await followBadCanary(page, cluster, shop);
  });

  await check(
    "the address that a deploy prints opens in the browser, and so do a new domain and its maintenance page",
    async (open) => {
      const env = { ...process.env, SWELL_ADDR: cluster.url, SWELL_TOKEN: cluster.tokens.admin };
      const said = execFileSync(cluster.program, ["status", "r1", "--watch"], { env, encoding: "utf8", stdio: "pipe" });
      const address = said.trim().split(" ").at(-1);
      const user = await browser.chromium.newPage();
      assert.equal((await user.goto(address)).status(), 200);

      const page = await open("/ui/deployments/shop/production", { as: "admin" });
      assert.equal(await page.getByRole("link", { name: address }).getAttribute("href"), address);
      const dialog = page.getByRole("dialog");
      const confirm = async (name) => {
        for (const scope of [page, dialog]) await scope.getByRole("button", { name }).click();
      };
      await page.getByRole("button", { name: "Add domain" }).click();
      await dialog.getByRole("textbox", { name: "Domain" }).fill("shop.localhost");
      await dialog.getByRole("button", { name: "Add domain" }).click();
      const domain = await page.getByRole("link", { name: "http://shop.localhost" }).getAttribute("href");
      const userGets = (status) => until(`the user gets ${status}`, async () => (await user.goto(domain)).status() === status);

      await confirm("Start maintenance");
      await userGets(503);
      await shows(user, "down for maintenance");
      await confirm("End maintenance");
      await userGets(200);
    },
  );

  await check("after a cut, the page is stale, catches up, and acts by keyboard", async (open) => {
    const cable = await Cable.lay(cluster, browser.origin);
    const page = await open("/", { origin: cable.origin, expected: Cable.ERRORS });
    await goTo(page, "Environments");
    await page.getByRole("button", { name: "Freeze", exact: true }).waitFor();
    cable.cut();
    await page.getByRole("alert").filter({ hasText: "stale" }).waitFor();
    await cluster.swell(["env", "freeze", "production", "--why", "Frozen during the cut"]);
    cable.mend();
    await shows(page, "Frozen during the cut");
    await connection(page, /Live/).waitFor();
    await act(page, "Unfreeze", { command: "swell env unfreeze production" });
    assert.ok(!(await cluster.get("/v1/environments/production")).frozen);
  });
});
