// Chromium in front of a cluster: signed-in tabs, and a record of everything that a tab must never do.

import fs from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";

import { chromium } from "playwright-core";

import { TIMEOUT_MS, until } from "./wait.mjs";

export const DESKTOP = { viewport: { width: 1440, height: 900 } };
export const PHONE = { viewport: { width: 390, height: 844 }, isMobile: true, hasTouch: true };

/** Starts the program in CHROMIUM, or the first `chromium` on PATH. */
export function launch(options) {
  const onPath = process.env.PATH.split(path.delimiter).map((folder) => path.join(folder, "chromium"));
  const executablePath = process.env.CHROMIUM ?? onPath.find((file) => fs.existsSync(file));
  if (!executablePath) throw new Error("Chromium is missing: run `cargo xtask setup`, or set CHROMIUM to its path");
  return chromium.launch({ executablePath, ...options });
}

export class Browser {
  /** Starts a Chromium that ends with the cluster. */
  static async start(cluster) {
    // The cluster handles signals, so that it is stopped too.
    const launched = await launch({ handleSIGINT: false, handleSIGTERM: false, handleSIGHUP: false });
    cluster.cleanups.push(() => launched.close());
    const origin = process.env.FROM_SOURCES ? await serveSources(cluster) : cluster.url;
    return Object.assign(new Browser(), { cluster, chromium: launched, origin });
  }

  /**
   * Opens `route` in a fresh profile, signed in as the holder of the token `as`, or signed out with `as: null`.
   *
   * `page.faults` collects console warnings, exceptions, native dialogs and requests to other origins. `expected` matches the
   * console messages that the caller provokes on purpose, and `provider` is an origin that the tab may visit to sign in.
   * Other options are those of Playwright's `newContext`.
   */
  async open(route, { as = "priya", origin = this.origin, expected, provider, ...options } = {}) {
    const context = await this.chromium.newContext({ ...DESKTOP, baseURL: origin, locale: "en-US", ...options });
    context.setDefaultTimeout(TIMEOUT_MS);
    const page = await context.newPage();
    const faults = (page.faults = []);
    const checkAddress = (address) => {
      if (provider && address.startsWith(`${provider}/`)) return;
      if (!address.startsWith("data:") && new URL(address).host !== new URL(origin).host) faults.push(`request to ${address}`);
    };
    page.on("request", (request) => checkAddress(request.url()));
    page.on("websocket", (socket) => checkAddress(socket.url()));
    page.on("pageerror", (error) => faults.push(`exception: ${error.stack}`));
    page.on("dialog", (dialog) => faults.push(`native dialog: ${dialog.message()}`) && dialog.dismiss());
    page.on("console", (message) => {
      const text = `${message.text()} (${message.location().url})`;
      if (!expected?.test(text)) faults.push(`console ${message.type()}: ${text}`);
    });
    await page.goto(as ? `${route}#sign-in=${await this.signInCode(as)}` : route);
    if (as) await connection(page, /Live/).waitFor({ state: "attached" });
    return page;
  }

  /** The code of a new one-time link. */
  async signInCode(as) {
    return (await this.cluster.post("/v1/sign-in-links", undefined, { as })).code;
  }
}

/** The indicator of the connection, if it has this text. */
export const connection = (page, text) => page.getByRole("status", { name: "Connection" }).filter({ hasText: text });

/** The top of a page: its heading, state and actions. */
export const title = (page) => page.getByRole("main").locator("header").first();

/** Waits until a page, or a part of it, shows this text. */
export const shows = (scope, text) => scope.getByText(text).first().waitFor();

/** Waits until the page has its heading and nothing on it is loading. */
export function settled(page) {
  // An answer can start further requests, so the page must stay that way for some frames.
  return page.waitForFunction(() => {
    const isReady = document.querySelector("h1") && !document.querySelector("[aria-busy=true]");
    window.readyFrames = isReady ? (window.readyFrames ?? 0) + 1 : 0;
    if (window.readyFrames === 1) window.readyAt = performance.now();
    return window.readyFrames > 5 && !(window.readyFrames = 0);
  });
}

/** Goes to another page with a full load, and waits for its data. */
export async function load(page, route) {
  await page.goto(route);
  await settled(page);
}

/** With FROM_SOURCES=1 the page comes from `npm run dev`, so that a change can be tested without linking `swell` again. */
async function serveSources(cluster) {
  const port = cluster.sparePort();
  const script = fileURLToPath(new URL("../../scripts/dev.mjs", import.meta.url));
  cluster.addProcess("sources", process.execPath, [script], { SWELL_SERVER: cluster.url, PORT: port });
  const origin = `http://127.0.0.1:${port}`;
  await until("the page is built", async () => (await fetch(origin)).ok);
  return origin;
}
