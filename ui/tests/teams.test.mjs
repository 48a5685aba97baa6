// The pages of teams, as an administrator, an owner and a member use them.

import assert from "node:assert/strict";

import { load, shows } from "./support/browser.mjs";
import { suite } from "./support/suite.mjs";

/** Opens an action's dialog, fills its fields by their labels, and confirms. */
async function act(page, name, fields = {}, within = page.getByRole("main")) {
  await within.getByRole("button", { name, exact: true }).click();
  const dialog = page.getByRole("dialog");
  for (const [label, text] of Object.entries(fields)) await dialog.getByLabel(label, { exact: true }).fill(text);
  await dialog.getByRole("button", { name, exact: true }).click();
}

suite("teams", async ({ cluster, check }) => {
  for (const name of ["olga", "mia"]) await cluster.addToken(name, "member");
  for (const name of ["checkout", "search"]) {
    await cluster.post("/v1/repositories", { name });
    await cluster.post("/v1/pipelines", { name, source: { hosted: name } });
  }

  await check("an owner manages the team, and a member's buttons follow their role", async (open) => {
    const admin = await open("/ui/teams", { as: "admin" });
    await act(admin, "Create team", { Name: "payments", Owner: "olga" });
    await act(admin, "Transfer pipeline", { Pipeline: "checkout" });
    await admin.getByRole("link", { name: "checkout" }).waitFor();
    await cluster.post("/v1/grants", { grantee: "mia", role: "viewer", scope: { team: "payments" } });

    const member = await open("/ui/pipelines/checkout", { as: "mia" });
    const build = (disabled) => member.getByRole("button", { name: "Build", disabled }).waitFor();
    await member.getByRole("link", { name: "payments" }).waitFor();
    await build(true);

    const owner = await open("/ui/teams/payments", { as: "olga" });
    await owner.getByRole("button", { name: "Remove team", disabled: true }).waitFor();
    await act(owner, "Add member", { "Person, group or service account": "mia" });
    await build(false);
    await act(owner, "Revoke", {}, owner.getByRole("row", { name: "mia Developer" }));
    await build(true);

    await act(owner, "Add member", { "Person, group or service account": "Mia" });
    await shows(owner, "Mia (no account or token yet)");

    await act(owner, "Create service account", { Name: "ci" });
    await act(owner, "Create token");
    await shows(owner.getByRole("dialog"), /swell_service_/);

    await load(member, "/ui/activity");
    await shows(member, /checkout/);
    assert.doesNotMatch(await member.getByRole("main").innerText(), /\bsearch\b/);
  });
});
