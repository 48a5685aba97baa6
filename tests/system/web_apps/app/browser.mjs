// Usage: browser.mjs URL... Reads one command from each line, and answers "ok" or an error.

import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { chromium } from "playwright-core";

const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium",
  args: ["--host-resolver-rules=MAP * 127.0.0.1", "--no-proxy-server"],
});
const tabs = new Map();
let nextPage = 0;

/** Visits `url` as one new user after another, until one gets the `wanted` version. */
async function openTab(url, wanted) {
  const tab = await browser.newPage();
  for (let attempt = 0; attempt < 40; attempt++) {
    await tab.context().clearCookies();
    await tab.goto(url);
    const version = await tab.evaluate(() => window.shop.version);
    if (version === wanted) return tabs.set(tab, version);
  }
  throw new Error(`${url} never served version ${wanted}`);
}

/** Returns the versions of a page's script and of its style sheet. Runs in the browser. */
async function show(number) {
  const { version } = await window.shop.show(number);
  return [version, Number(getComputedStyle(document.body).getPropertyValue(`--page${number}`))];
}

const commands = {
  async open(version) {
    for (const url of process.argv.slice(2)) await openTab(url, version);
  },

  /** Every tab loads five pages that no cache has seen. */
  async load() {
    for (const end = nextPage + 5; nextPage < end; nextPage++) {
      for (const [tab, version] of tabs) {
        assert.deepEqual(await tab.evaluate(show, nextPage), [version, version]);
      }
    }
  },

  async close(version) {
    for (const [tab, shown] of tabs) {
      if (shown !== version) continue;
      tabs.delete(tab);
      await tab.close();
    }
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const [name, version] = line.split(" ");
  try {
    await commands[name](Number(version));
    console.log("ok");
  } catch (error) {
    console.log(JSON.stringify(error.message));
  }
}
await browser.close();
