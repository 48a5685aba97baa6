// What the benchmarks in the browser share.

import { load } from "./browser.mjs";

const median = (values) => [...values].sort((a, b) => a - b)[Math.floor(values.length / 2)];
export const count = (number) => number.toLocaleString("en-US");

/** Returns a function that prints one row of the benchmark `bench`. */
export const reporter =
  (bench) =>
  (name, values, unit, most, note = "") => {
    const ours = median(values);
    const goal = most && { goal: `≤ ${most}`, met: ours <= most };
    console.log(JSON.stringify({ bench, case: name, ours, unit, ...goal, runs: values.length, note }));
  };

/** Loads a page with an empty cache. Times count from the start of the navigation. */
export async function firstView(page, route) {
  await (await page.context().newCDPSession(page)).send("Network.clearBrowserCache");
  await load(page, route);
  return page.evaluate(() => {
    const loaded = [...performance.getEntriesByType("navigation"), ...performance.getEntriesByType("resource")];
    const isApi = ({ name }) => new URL(name).pathname.startsWith("/v1/");
    const [largest] = loaded.filter(isApi).sort((a, b) => b.decodedBodySize - a.decodedBodySize);
    return {
      ms: window.readyAt,
      elements: document.querySelectorAll("*").length,
      largest: { kB: largest.decodedBodySize / 1000, path: new URL(largest.name).pathname },
      filesKB: loaded.filter((entry) => !isApi(entry)).reduce((sum, entry) => sum + entry.encodedBodySize / 1000, 0),
    };
  });
}
