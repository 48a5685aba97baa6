// Finds and starts Chromium: the program in CHROMIUM, or the first one on PATH.

import fs from "node:fs";
import path from "node:path";

import { chromium } from "playwright-core";

export function launchChromium() {
  const onPath = process.env.PATH.split(path.delimiter).map((folder) => path.join(folder, "chromium"));
  const executablePath = process.env.CHROMIUM ?? onPath.find((file) => fs.existsSync(file));
  if (!executablePath) throw new Error("Chromium is missing: run `cargo xtask setup`, or set CHROMIUM to its path");
  // The cluster handles signals, so that it is stopped too.
  return chromium.launch({ executablePath, handleSIGINT: false, handleSIGTERM: false, handleSIGHUP: false });
}
