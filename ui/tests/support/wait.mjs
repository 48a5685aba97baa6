// Waiting for a condition with a deadline. Tests never sleep for a fixed time.

import { setTimeout as delay } from "node:timers/promises";

/** Long enough for a debug build on a busy machine. `WAIT_MAX_S` changes it, as for the Rust tests. */
export const TIMEOUT_MS = Number(process.env.WAIT_MAX_S ?? 120) * 1000;

/** Returns the first truthy result of `condition`. An exception counts as "not yet", unless it is marked `final`. */
export async function until(what, condition, timeout = TIMEOUT_MS) {
  const deadline = Date.now() + timeout;
  for (let cause; ; await delay(150)) {
    try {
      const result = await condition();
      if (result) return result;
    } catch (error) {
      if (error.final) throw error;
      cause = error;
    }
    if (Date.now() > deadline) throw new Error(`waited ${timeout / 1000} s until ${what}`, { cause });
  }
}

/** An error that ends `until` at once, because the condition can never hold. */
export function final(message) {
  return Object.assign(new Error(message), { final: true });
}
