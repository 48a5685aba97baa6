// axe on every page and dialog, in light and dark, and the Overview and the Rollout page on a phone.

import assert from "node:assert/strict";

import { seriousFindings } from "./support/axe.mjs";
import { load, PHONE, settled } from "./support/browser.mjs";
import { pagesOf, playScenario } from "./support/scenario.mjs";
import { suite } from "./support/suite.mjs";
import { until } from "./support/wait.mjs";

const THEMES = ["light", "dark"];

/** Collects the findings of several views, so that one run names them all. */
async function inspecting(body) {
  const findings = [];
  await body(async (page, view) => findings.push(...(await seriousFindings(page)).map((finding) => `${view}: ${finding}`)));
  assert.deepEqual(findings, []);
}

async function assertFitsTheScreen(page, control) {
  const { width } = PHONE.viewport;
  assert.ok((await page.evaluate(() => document.documentElement.scrollWidth)) <= width, `${page.url()} scrolls sideways`);
  const box = await control.boundingBox();
  assert.ok(box.x >= 0 && box.x + box.width <= width, `${control} is cut off`);
}

suite("accessibility", async ({ cluster, check }) => {
  for (const colorScheme of THEMES) {
    await check(`the sign-in form, empty pages, the palette and the help in ${colorScheme}`, (open) =>
      inspecting(async (inspect) => {
        const signedOut = await open("/", { as: null, colorScheme });
        await settled(signedOut);
        await inspect(signedOut, "sign-in");
        const page = await open("/", { colorScheme });
        for (const route of ["/", "/ui/fleet", "/ui/environments", "/ui/secrets", "/ui/none"]) {
          await load(page, route);
          await inspect(page, route);
        }
        for (const key of ["Control+k", "?"]) {
          await page.keyboard.press(key);
          await page.getByRole("dialog").waitFor();
          await inspect(page, key);
          await page.keyboard.press("Escape");
          await page.getByRole("dialog").waitFor({ state: "detached" });
        }
      }),
    );
  }

  const scenario = await playScenario(cluster, { bake: "1h" });
  const routes = pagesOf(scenario);

  for (const colorScheme of THEMES) {
    await check(`every page and the dialog of every action in ${colorScheme}`, (open) =>
      inspecting(async (inspect) => {
        const page = await open("/", { colorScheme });
        const seen = new Set();
        for (const [name, route] of Object.entries(routes)) {
          await load(page, route);
          await inspect(page, name);
          for (const label of await page.locator("main [aria-haspopup=dialog]").allInnerTexts()) {
            if (seen.has(label)) continue;
            seen.add(label);
            const button = page.getByRole("main").getByRole("button", { name: label.trim(), exact: true }).first();
            await button.press("Enter");
            await page.getByRole("dialog").waitFor();
            await settled(page);
            await inspect(page, `${name}, ${label}`);
            await page.keyboard.press("Escape");
            await until(`the focus is back on ${label}`, () => button.evaluate((element) => element === document.activeElement));
          }
        }
        assert.ok(seen.size >= 12, `only these dialogs were found: ${[...seen]}`);
      }),
    );
  }

  await check("on a phone, a person gets from the Overview to a rollout and pauses it", (open) =>
    inspecting(async (inspect) => {
      const page = await open("/", PHONE);
      await settled(page);
      const link = page.locator(`a[href="${routes["rollout-running"]}"]`).first();
      await assertFitsTheScreen(page, link);
      await inspect(page, "overview");

      await link.tap();
      await page.waitForURL(routes["rollout-running"]);
      await settled(page);
      for (const name of ["Pause", "Abort"]) await assertFitsTheScreen(page, page.getByRole("button", { name }));
      await assertFitsTheScreen(page, page.locator("canvas").first());
      await inspect(page, "rollout");

      await page.getByRole("button", { name: "Pause" }).tap();
      const confirm = page.getByRole("dialog").getByRole("button", { name: "Pause" });
      await assertFitsTheScreen(page, confirm);
      await confirm.tap();
      await page.getByRole("button", { name: "Resume" }).waitFor();

      await load(page, routes.rollout);
      await assertFitsTheScreen(page, page.locator("canvas").first());
    }),
  );
});
