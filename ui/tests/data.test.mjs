// The data of a deployment: snapshots, restores and moves from its page, by those who may.

import assert from "node:assert/strict";

import { shows } from "./support/browser.mjs";
import { act, activate, openAction } from "./support/keyboard.mjs";
import { openShop } from "./support/pipeline.mjs";
import { suite } from "./support/suite.mjs";
import { until } from "./support/wait.mjs";

const PAGE = "/ui/deployments/shop/production";
const dataOf = (page) => page.getByRole("region", { name: "Data of web" });

suite("data", async ({ cluster, check }) => {
  const shop = await openShop(cluster, { service: 'data = ["uploads"]\ninstances = 1' });
  await shop.ship("Open the shop");
  const listed = async () => (await cluster.get("/v1/volumes")).items[0];
  const { id } = await until("the first snapshot is stored", async () => (await listed())?.newest && listed());
  const volume = () => cluster.get(`/v1/volumes/shop/production/${id}`);

  await check("a viewer sees what is at risk, and can change nothing", async (open) => {
    const page = await open(PAGE, { as: "sam" });
    await shows(page.getByRole("main"), /This data is at risk/);
    await shows(dataOf(page), /Only in the cluster/);
    for (const name of ["Take snapshot", "Move", "Restore"]) {
      await dataOf(page).getByRole("button", { name, disabled: true }).first().waitFor();
    }
  });

  await check("snapshot", async (open) => {
    const page = await open(PAGE);
    await act(dataOf(page), "Take snapshot", { command: "swell data snapshot shop --env production" });
    await dataOf(page).getByRole("row", { name: "Request" }).waitFor();
  });

  await check("a restore shows its plan first, and can be undone", async (open) => {
    const page = await open(PAGE);
    const dialog = await openAction(dataOf(page).getByRole("row", { name: "Request" }), "Restore");
    await activate(dialog.getByRole("button", { name: "Restore" }));
    await shows(dialog, /gives up the changes of the last/);
    assert.equal((await volume()).transfer, null);

    await activate(dialog.getByRole("button", { name: "Restore" }));
    await dataOf(page).getByRole("button", { name: "Undo restore" }).waitFor();
    assert.equal((await volume()).transfer.stage, "done");
  });

  await check("move", async (open) => {
    const page = await open(PAGE);
    const to = (await volume()).target === "web-1" ? "web-2" : "web-1";
    const dialog = await openAction(dataOf(page), "Move");
    await dialog.getByRole("textbox", { name: "New target" }).fill(to);
    await activate(dialog.getByRole("button", { name: "Move" }));
    await shows(dialog, /Nothing has changed yet/);

    await activate(dialog.getByRole("button", { name: "Move" }));
    await shows(dataOf(page), new RegExp(`to ${to} is done.*The downtime was`, "s"));
    assert.equal((await volume()).target, to);
  });
});
