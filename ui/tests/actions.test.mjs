// Every action, from the page and by keyboard alone. Each one is confirmed by the API as well as by the page.

import assert from "node:assert/strict";

import { shows, title } from "./support/browser.mjs";
import { act, activate, goTo, openAction, tabTo } from "./support/keyboard.mjs";
import { inTwoWaves, openShop } from "./support/pipeline.mjs";
import { suite } from "./support/suite.mjs";
import { until } from "./support/wait.mjs";

const pageOfNextBuild = ({ id }) => `/ui/builds/b${Number(id.slice(1)) + 1}`;

suite("actions by keyboard", async ({ cluster, check }) => {
  const shop = await openShop(cluster);
  const deployment = async () => (await cluster.get("/v1/deployments?pipeline=shop")).items[0];
  await shop.ship("Open the shop");
  await shop.built(await shop.push("Add a cart", inTwoWaves("1h", "")));

  await check("deploy, pause, resume and promote", async (open) => {
    const page = await open("/", { as: "ada" });
    await goTo(page, "shop");
    await act(page, "Deploy", { command: "swell deploy shop --env production --release shop@2", reason: "The cart is ready" });
    await page.waitForURL("/ui/rollouts/r2");
    const { by, why } = await cluster.get("/v1/rollouts/r2");
    assert.match(by, /ada/);
    assert.equal(why, "The cart is ready");

    await shows(page.getByRole("group", { name: "Gate" }), /Baking|the bake/);
    await act(page, "Pause", { command: "swell pause r2", reason: "Lunch" });
    await shows(title(page), "Paused");
    assert.ok((await cluster.get("/v1/rollouts/r2")).paused);
    await act(page, "Resume", { command: "swell resume r2" });
    for (const share of ["30%", "50%"]) {
      await page
        .getByRole("list", { name: "Steps" })
        .locator("[aria-current=step]", { hasText: `Bake at ${share}` })
        .waitFor();
      await act(page, "Promote", { command: "swell promote r2" });
    }
    await shows(title(page), "Deployed");
    assert.equal((await deployment()).stable, "shop@2");
  });

  await check("Escape leaves a dialog without acting", async (open) => {
    const page = await open("/ui/deployments/shop/production");
    const dialog = await openAction(page, "Roll back");
    await page.keyboard.press("Escape");
    await dialog.waitFor({ state: "detached" });
    assert.equal((await cluster.get("/v1/rollouts?pipeline=shop")).items.length, 2);
  });

  await check("abort", async (open) => {
    const { id } = await shop.rollout(await shop.push("Add coupons", inTwoWaves("1h")), ({ gate }) => gate?.gate === "bake");
    const page = await open("/", { as: "ada" });
    await activate(page.getByRole("link", { name: "shop@3 to production" }).first());
    await act(page, "Abort", { command: `swell abort ${id}`, reason: "Wrong branch" });
    await shows(title(page), /Rolled back|Aborted/);
    assert.deepEqual([(await cluster.get(`/v1/rollouts/${id}`)).ended, (await deployment()).stable], [true, "shop@2"]);
    assert.equal((await deployment()).hold.why, "Wrong branch");
  });

  await check("freeze, and roll back in spite of it", async (open) => {
    const page = await open("/");
    await goTo(page, "Environments");
    await act(page, "Freeze", { command: "swell env freeze production", reason: "An incident" });
    await shows(page.getByRole("main"), "An incident");
    assert.equal((await cluster.get("/v1/environments/production")).frozen.why, "An incident");

    await goTo(page, "shop");
    await act(page, "Roll back", { command: "swell rollback shop --env production --to shop@1", reason: "The cart loses items" });
    await shows(title(page), "shop@1 to production");
    await shows(title(page), /Deployed|Restored/);
    assert.equal((await deployment()).stable, "shop@1");
  });

  await check("a refusal offers its remedy as a button", async (open) => {
    const page = await open("/ui/pipelines/shop", { expected: /status of 409/ });
    await activate(page.getByRole("button", { name: "Deploy", exact: true }).first());
    const dialog = page.getByRole("dialog");
    await dialog.getByRole("combobox", { name: "Release" }).selectOption("shop@1");
    await activate(dialog.getByRole("button", { name: "Deploy", exact: true, disabled: false }));
    await shows(dialog.getByRole("alert"), "production is frozen");

    await act(dialog.getByRole("list", { name: "Remedies" }), "Unfreeze", { command: "swell env unfreeze production" });
    assert.ok(!(await cluster.get("/v1/environments/production")).frozen);
    await cluster.swell(["env", "freeze", "production", "--why", "An incident"]);
  });

  await check("unfreeze, and clear a quarantine", async (open) => {
    const page = await open("/ui/environments");
    await act(page, "Unfreeze", { command: "swell env unfreeze production" });
    assert.ok(!(await cluster.get("/v1/environments/production")).frozen);
    const before = (await deployment()).quarantined.length;
    await act(page, "Clear quarantine", { command: "swell env unquarantine production shop@" });
    assert.equal((await deployment()).quarantined.length, before - 1);
  });

  await check("lift the hold of a rollback, and create, set and undo a flag", async (open) => {
    const page = await open("/ui/deployments/shop/production", { as: "ada" });
    await shows(page.getByRole("main"), "Automatic deploys are on hold");
    await act(page, "Resume automatic deploys", { command: "swell hold lift shop --env production" });
    await page.getByRole("button", { name: "Hold automatic deploys" }).waitFor();
    assert.ok(!(await deployment()).hold);

    const flags = page.getByRole("region", { name: "Flags" });
    const variants = async () => (await cluster.get("/v1/pipelines/shop/flags")).items[0].variants;
    const creating = await openAction(flags, "Create flag");
    await page.keyboard.type("new-cart");
    await shows(creating, "swell flag set shop new-cart --env production --off");
    await page.keyboard.press("Enter");
    await creating.waitFor({ state: "detached" });
    await shows(flags, "new-cart is off");

    const setting = await openAction(flags, "Set");
    await page.keyboard.press("ArrowDown");
    await tabTo(setting.getByRole("textbox", { name: "Share" }));
    await page.keyboard.type("12.5");
    await shows(setting, "swell flag set shop new-cart --env production --on 12.5%");
    await page.keyboard.press("Enter");
    await setting.waitFor({ state: "detached" });
    await shows(flags, "new-cart is on for 12.5%");
    assert.deepEqual(await variants(), { on: "12.5%", off: "87.5%" });

    await act(flags, "Undo", { command: "swell flag undo shop new-cart --env production" });
    await shows(flags, "new-cart is off");
    await cluster.swell(["flag", "set", "shop", "new-cart", "--env", "production", "--on"]);
    await shows(flags, "new-cart is on");
  });

  await check("a task shows its output to the person who ran it, and is canceled", async (open) => {
    const command = ["/bin/sh", "-c", "echo counted $((6 * 7)) carts; sleep 3000"];
    const { id } = await cluster.post("/v1/tasks", { pipeline: "shop", command }, { as: "ada" });
    const other = await open(`/ui/tasks/${id}`, { as: "mei", expected: /status of 403/ });
    await shows(other.getByRole("region", { name: "Output" }), /only ada/i);

    const page = await open("/", { as: "ada" });
    await goTo(page, id);
    await shows(page.getByRole("log"), "counted 42 carts");
    await act(page, "Cancel task", { command: `swell task cancel ${id}` });
    await until("the task has ended", async () => (await cluster.get(`/v1/tasks/${id}`)).ended);
    await page.getByRole("button", { name: "Cancel task" }).waitFor({ state: "detached" });
  });

  await check("restart", async (open) => {
    const page = await open("/ui/deployments/shop/production", { as: "ada" });
    await act(page, "Restart", { command: "swell restart shop --env production" });
    await until("the restart has ended", async () => (await deployment()).restart.state === "restarted");
  });

  await check("cordon and uncordon", async (open) => {
    const page = await open("/");
    await goTo(page, "web-2");
    await act(page, "Cordon", { command: "swell fleet cordon web-2", reason: "A new disk" });
    assert.ok((await cluster.get("/v1/targets/web-2")).cordoned);
    await act(page, "Uncordon", { command: "swell fleet uncordon web-2" });
    assert.ok(!(await cluster.get("/v1/targets/web-2")).cordoned);
  });

  await check("cancel, build and retry", async (open) => {
    const slow = await shop.push("Take forever", { branch: "slow", build: "sleep 3000" });
    const page = await open("/", { as: "ada" });
    await goTo(page, slow.id);
    await act(page, "Cancel build", { command: `swell abort ${slow.id}` });
    await shows(title(page), "Canceled");

    await goTo(page, "shop");
    const dialog = await openAction(page, "Build");
    await tabTo(dialog.getByRole("checkbox"));
    await page.keyboard.press("Space");
    await shows(dialog, "swell build shop --again");
    await page.keyboard.press("Enter");
    await page.waitForURL(pageOfNextBuild(slow));

    const failed = await shop.built(await shop.push("Break the build", { branch: "broken", build: "exit 1" }));
    await goTo(page, failed.id);
    await act(page, "Retry build", { command: `swell retry ${failed.id}` });
    await page.waitForURL(pageOfNextBuild(failed));
  });

  await check("reveal a secret, which is audited", async (open) => {
    await cluster.swell(["secret", "set", "api_key"], { input: "open sesame" });
    const page = await open("/ui/secrets");
    await shows(page, "api_key");
    assert.ok(!(await page.content()).includes("open sesame"));
    await act(page, "Reveal", { command: "swell secret reveal api_key --shared", reason: "Checking the key" });
    await shows(page.getByRole("dialog"), "open sesame");
    await activate(page.getByRole("button", { name: "Done" }));
    await page.getByText("open sesame").waitFor({ state: "detached" });
    await goTo(page, "Activity");
    await activate(page.getByRole("button", { name: "Audit" }));
    await shows(page.getByRole("main"), "Checking the key");
  });
});
