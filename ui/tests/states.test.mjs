// Every page when it is empty, loading, failed or forbidden, and as a viewer sees it.

import assert from "node:assert/strict";

import { load, settled } from "./support/browser.mjs";
import { pagesOf, playScenario } from "./support/scenario.mjs";
import { suite } from "./support/suite.mjs";
import { until } from "./support/wait.mjs";

/** Every request for a page's data. The frame around the page needs `whoami`. */
const isData = ({ pathname }) => pathname.startsWith("/v1/") && pathname !== "/v1/whoami";

const ACTIONS =
  /^(Build|Retry build|Cancel build|Deploy|Promote|Pause|Resume|Abort|Roll back|Go back to this|Restart|(Unf|F)reeze|(Unc|C)ordon|Reveal|Clear quarantine|Hold automatic deploys|Create flag|Set|Undo|Remove)$/;

function refuseWith(status, detail) {
  const problem = { status, code: "planted", detail, hint: "Ask the person on call", retryable: false };
  return (request) => request.fulfill({ status, contentType: "application/problem+json", json: problem });
}

suite("the states of every page", async ({ cluster, check }) => {
  await check("an empty installation shows the next step", async (open) => {
    const page = await open("/");
    const steps = {
      "/": /swell launch/,
      "/ui/fleet": /swell (cluster token|agent)/,
      "/ui/environments": /swell env create/,
      "/ui/secrets": /swell secret set/,
    };
    for (const [route, command] of Object.entries(steps)) {
      await load(page, route);
      await page.getByRole("main").getByText(command).first().waitFor();
    }
    await load(page, "/ui/cluster");
    await page
      .getByRole("main")
      .getByText(/no build|empty/i)
      .first()
      .waitFor();
    await load(page, "/ui/activity?pipeline=shop");
    await page
      .getByRole("main")
      .getByText(/nothing|no changes/i)
      .first()
      .waitFor();
  });

  await check("a lost gateway is on the overview until it is removed", async (open) => {
    const token = await cluster.addToken("edge-2", "gateway", ["--all-envs"]);
    const args = [
      ...["gateway", "--name", "edge-2", "--all-envs", "--config", "/dev/null", "--server", cluster.servers[0]],
      ...["--listen", `127.0.0.1:${cluster.sparePort()}`, "--admin", "127.0.0.1:0", "--data", `${cluster.folder}/edge-2`],
    ];
    const gateway = cluster.addProcess("edge-2", cluster.program, args, { SWELL_TOKEN: token });
    await until("it is listed", async () => (await cluster.get("/v1/gateways")).items.some(({ name }) => name === "edge-2"));
    gateway.kill("SIGKILL");

    const page = await open("/", { as: "admin" });
    await page.getByText("swell gateway rm edge-2").waitFor();
    await page.getByRole("link", { name: "Gateway edge-2 is not connected" }).click();
    await page.getByRole("button", { name: "Remove", exact: true }).click();
    await page.getByRole("dialog").getByRole("button", { name: "Remove" }).click();
    await until("it is gone", async () => (await cluster.get("/v1/conditions")).count === 0);
    await load(page, "/");
    assert.equal(await page.getByText("Needs attention").count(), 0);
  });

  await check("a pipeline without a push, and its deployment, say what to do", async (open) => {
    await cluster.swell(["repo", "create", "new"]);
    await cluster.swell(["pipeline", "create", "new", "--repo", "new"]);
    await cluster.swell(["env", "create", "preview", "--select", "tier=preview"]);
    const page = await open("/ui/pipelines/new", { expected: /status of 404/ });
    await page
      .getByRole("main")
      .getByText(/git push|swell build/)
      .first()
      .waitFor();
    await load(page, "/ui/deployments/new/preview");
    await page
      .getByRole("main")
      .getByText(/nothing|not deployed|does not run/i)
      .first()
      .waitFor();
  });

  await check("an address that names nothing says so", async (open) => {
    const page = await open("/", { expected: /status of 404/ });
    for (const route of [
      "pipelines/none",
      "builds/b999",
      "rollouts/r999",
      "tasks/j999",
      "deployments/none/none",
      "targets/none",
      "none",
    ]) {
      await load(page, `/ui/${route}`);
      await page
        .getByRole("main")
        .getByText(/not found|no such page/i)
        .first()
        .waitFor();
    }
  });

  const scenario = await playScenario(cluster);
  const routes = Object.entries(pagesOf(scenario));

  for (const [name, route] of routes) {
    await check(`${name}: loading, forbidden, failed, and well again after Retry`, async (open) => {
      const page = await open(route, { expected: /status of (403|500)/ });
      const main = page.getByRole("main");
      const reloadWith = async (handler) => {
        await page.unrouteAll({ behavior: "ignoreErrors" });
        await page.route(isData, handler);
        await page.reload();
        await main.getByRole("heading", { level: 1 }).waitFor();
      };

      await reloadWith(() => {});
      await main.getByRole("status", { name: "Loading" }).first().waitFor();

      await reloadWith(refuseWith(403, "Only an admin may read this"));
      await main.getByText("Only an admin may read this").first().waitFor();
      await settled(page);

      await reloadWith(refuseWith(500, "The disk is on fire"));
      const failures = main.getByRole("alert").filter({ hasText: "The disk is on fire" });
      await failures.first().getByText("Ask the person on call").waitFor();
      await settled(page);

      await page.unrouteAll();
      // An event or a poll can mend a part of the page before its button is pressed.
      await until("no failure is left", async () => {
        await failures
          .getByRole("button", { name: "Retry" })
          .first()
          .click({ timeout: 1000 })
          .catch(() => {});
        return (await failures.count()) === 0;
      });
      await settled(page);
    });
  }

  await check("a viewer has no enabled action, and each one says who may", async (open) => {
    const page = await open("/", { as: "sam", expected: /status of 403/ });
    const seen = new Set();
    for (const [name, route] of routes) {
      await load(page, route);
      const main = page.getByRole("main");
      assert.deepEqual(await main.getByRole("button", { name: ACTIONS, disabled: false }).allInnerTexts(), [], name);
      assert.deepEqual(await main.locator("[aria-haspopup=dialog]").allInnerTexts(), [], name);
      for (const button of await main.getByRole("button", { name: ACTIONS }).all()) {
        const label = (await button.innerText()).trim();
        if (seen.has(label)) continue;
        seen.add(label);
        await button.press("Enter");
        await page.getByRole("tooltip", { name: /only (an )?administrator|you need the role/i }).waitFor();
        assert.equal(await page.getByRole("dialog").count(), 0, label);
      }
    }
    assert.deepEqual(
      ["Build", "Deploy", "Pause", "Abort", "Roll back", "Freeze", "Cordon"].filter((label) => !seen.has(label)),
      [],
    );
  });

  await check("the server refuses every action of a viewer's session", async (open) => {
    const page = await open("/", { as: "sam", expected: /status of 403/ });
    const [why, storefront] = [{ why: "a test" }, { pipeline: "storefront", environment: "production" }];
    const requests = [
      ["builds", { pipeline: "search" }],
      [`builds/${scenario.runningBuild.id}/cancel`, why],
      [`builds/${scenario.failedBuild.id}/retry`, {}],
      ["rollouts", { pipeline: "search", environment: "production", release: "search@2" }],
      ...["pause", "resume", "promote", "abort"].map((verb) => [`rollouts/${scenario.onTrial.id}/${verb}`, why]),
      ["rollbacks", storefront],
      ["restarts", storefront],
      ["environments/production/freeze", why],
      ["environments/staging/unfreeze", {}],
      ["targets/web-eu-1/cordon", why],
      ["secrets/npm_token/reveal", why],
    ];
    for (const [route, body] of requests) {
      const status = await page.evaluate(
        async ([route, body]) => {
          const headers = { authorization: `Session ${localStorage.getItem("swell.key")}`, "content-type": "application/json" };
          return (await fetch(`/v1/${route}`, { method: "POST", headers, body: JSON.stringify(body) })).status;
        },
        [route, body],
      );
      assert.equal(status, 403, route);
    }
  });
});
