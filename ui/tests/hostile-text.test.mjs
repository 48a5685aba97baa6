// Text that strangers write is shown as text: logs, test reports, commits, branch names and reasons.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import fs from "node:fs";
import path from "node:path";

import { load, settled } from "./support/browser.mjs";
import { openAction } from "./support/keyboard.mjs";
import { inTwoWaves, openShop } from "./support/pipeline.mjs";
import { suite } from "./support/suite.mjs";

/** Markup that would run a script, load a picture, or at least leave an element with the class `planted`. */
const markup = (place) => `<img class=planted src=//example.org/${place} onerror=alert(1)>"'><svg class=planted onload=alert(2)>`;

const ESCAPES = [
  "\x1b]8;;javascript:alert(3)\x1b\\a link\x1b]8;;\x1b\\",
  "\x1b]8;;https://example.org/\x07another link\x1b]8;;\x07",
  "\x1b]0;a window title\x07\x1b[2J\x1b[1A",
  '\x1b[38;2;1;2;3" onmouseover="alert(4)m\x1b[38;5;999999m\x1b[0m',
  "\u202egpj.exe",
].join(" ");

const OUTPUT = `\x1b[31m${markup("log")}\x1b[0m\n${ESCAPES}\n</script><script class=planted>alert(5)</script>\n`;
const BRANCH = `x"><img/class=planted/src=x/onerror=alert(6)>`;
/** The one link to another origin that belongs on a page: the address of the deployed service. */
const OWN_ADDRESS = /^http:\/\/web\.shop\.production\.localhost:\d+\/$/;

const inXml = (text) => text.replace(/[<>"']/g, (character) => `&#${character.charCodeAt(0)};`);
const REPORT = `<testsuite><testcase name="${inXml(markup("test"))}"><failure message="${inXml(markup("failure"))}"/></testcase></testsuite>`;

/** Waits until each of `texts` is there to read, and checks that none of them became more than text. */
async function assertHarmless(page, ...texts) {
  for (const text of texts) await page.getByText(text).first().waitFor({ state: "attached" });
  await settled(page);
  const harm = await page.evaluate(() => ({
    elements: [...document.querySelectorAll(".planted, [onerror], [onload], [onmouseover]")].map((element) => element.outerHTML),
    links: [...document.links].filter((link) => link.origin !== location.origin).map((link) => link.href),
    controlCharacters: document.body.textContent.match(/.{0,30}[\x07\x1b\u202e]/g) ?? [],
  }));
  harm.links = harm.links.filter((link) => !OWN_ADDRESS.test(link));
  assert.deepEqual(harm, { elements: [], links: [], controlCharacters: [] }, page.url());
}

suite("hostile text", async ({ cluster, check }) => {
  const shop = await openShop(cluster);
  const serve = `print(${JSON.stringify(OUTPUT)})\n${fs.readFileSync(path.join(shop.folder, "serve.py"), "utf8")}`;
  const hostile = {
    author: `Eve "onmouseover="alert(7) \u202e`,
    files: { "output.txt": OUTPUT, "hostile.xml": REPORT, "serve.py": serve },
  };
  const subject = `${markup("commit")} ${ESCAPES}`;
  await shop.ship(subject, hostile);
  const failed = await shop.built(
    await shop.push(subject, { ...hostile, branch: BRANCH, test: "cat output.txt; cp hostile.xml report.xml; exit 1" }),
  );
  const rollout = await shop.rollout(
    await shop.push(subject, { ...hostile, ...inTwoWaves("1h") }),
    ({ state }) => state === "canary-check",
  );
  const running = await shop.push(subject, { ...hostile, branch: "running", build: "cat output.txt; sleep 3000" });
  // Two branches that look alike once their invisible characters are replaced.
  await shop.pushWithoutFile(["twin\u200e", "twin\u200f"]);
  // The server may refuse control characters in a reason; markup it must take.
  const reason = (place) => `${markup(place)} \u202egpj.exe`;
  await cluster.post(`/v1/rollouts/${rollout.id}/pause`, { why: reason("pause") });
  await cluster.post("/v1/environments/production/freeze", { why: reason("freeze") });
  await cluster.post("/v1/targets/web-2/cordon", { why: reason("cordon") });

  const pages = {
    "/": [markup("pause")],
    "/ui/pipelines/shop": [markup("commit"), BRANCH, "twin\ufffd"],
    [`/ui/builds/${failed.id}`]: [markup("log"), markup("commit"), markup("test"), markup("failure"), BRANCH],
    [`/ui/builds/${running.id}`]: [markup("log")],
    [`/ui/rollouts/${rollout.id}`]: [markup("commit"), markup("pause")],
    "/ui/deployments/shop/production": [markup("log")],
    "/ui/environments": [markup("freeze")],
    "/ui/targets/web-2": [markup("cordon")],
    "/ui/fleet": [],
    "/ui/cluster": [],
    "/ui/activity": [markup("freeze"), markup("cordon")],
  };
  // Without the content security policy, which is only the second line of defense.
  const unprotected = { bypassCSP: true };

  for (const [route, texts] of Object.entries(pages)) {
    await check(`${route} shows it as text`, async (open) => assertHarmless(await open(route, unprotected), ...texts));
  }

  await check("a plan shows it as text", async (open) => {
    const page = await open("/ui/deployments/shop/production", unprotected);
    await page.getByRole("button", { name: "Deploy", exact: true }).first().click();
    await page.getByRole("dialog").getByText(markup("freeze")).first().waitFor();
    await assertHarmless(page);
  });

  await check("the command in a dialog quotes a reason for the shell", async (open) => {
    const dialog = await openAction(await open(`/ui/rollouts/${rollout.id}`, unprotected), "Abort");
    const why = `it's $(echo planted) \`id\` "!" ${markup("why")}`;
    await dialog.getByRole("textbox", { name: "Reason" }).fill(why);
    const line = await dialog.getByText(/swell abort.*--why/).textContent();
    assert.equal(execFileSync("sh", ["-c", `swell() { printf %s "$4"; }; ${line}`], { encoding: "utf8" }), why);
  });

  await check("an address with markup in it is harmless", async (open) => {
    const page = await open("/", { ...unprotected, expected: /status of 4/ });
    const text = encodeURIComponent(markup("address"));
    for (const route of [`/ui/pipelines/${text}`, `/?search=${text}`, `/ui/activity?by=${text}&pipeline=${text}&since=${text}`]) {
      await load(page, route);
      await assertHarmless(page);
    }
  });
});
