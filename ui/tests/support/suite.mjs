// The frame of a test file: one cluster, one Chromium, and checks that run one after the other.

import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";

import { Browser } from "./browser.mjs";
import { Cluster } from "./cluster.mjs";
import { addPeople } from "./pipeline.mjs";

/**
 * Calls `body` with `{ cluster, browser, check }`, and stops everything afterward. `options` are those of `Cluster.start`.
 *
 * `check(name, run)` is one test. `run` gets a function like `Browser.open`, and the test fails if a tab that it opened has a
 * fault. `ONLY=PATTERN` skips the checks with other names, and `KEEP_LOGS=DIR` keeps a picture of each tab of a failed one.
 */
export function suite(title, body, options) {
  test(title, (context) =>
    Cluster.run(async (cluster) => {
      const [browser] = await Promise.all([Browser.start(cluster), addPeople(cluster)]);
      const skip = (name) => !new RegExp(process.env.ONLY ?? "").test(name);
      const check = (name, run) => context.test(name, { skip: skip(name) }, () => withTabs(browser, name, run));
      await body({ cluster, browser, check });
    }, options),
  );
}

async function withTabs(browser, name, run) {
  const pages = [];
  const faults = () => [...new Set(pages.flatMap((page) => page.faults))];
  try {
    await run(async (route, options) => pages[pages.push(await browser.open(route, options)) - 1]);
    assert.deepEqual(faults(), []);
  } catch (error) {
    faults().forEach((fault) => console.error(fault));
    for (const [place, page] of pages.entries()) {
      const shown = await page.getByRole("main").ariaSnapshot({ timeout: 5000 }).catch(String);
      console.error(`${page.url()} shows:\n${shown.slice(0, 6000)}`);
      const file = `${name.replace(/\W+/g, "-")}-${place}.png`;
      if (process.env.KEEP_LOGS) await page.screenshot({ path: path.join(process.env.KEEP_LOGS, file) }).catch(console.error);
    }
    throw error;
  } finally {
    await Promise.all(browser.chromium.contexts().map((context) => context.close()));
  }
}
