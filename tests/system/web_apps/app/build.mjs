// Usage: build.mjs VERSION DIRECTORY. No two versions have a chunk in common.

import { mkdirSync, writeFileSync } from "node:fs";
import * as esbuild from "esbuild";
import * as vite from "vite";

const [version, out] = process.argv.slice(2);
const define = { VERSION: version };

mkdirSync("pages", { recursive: true });
for (let number = 0; number < 60; number++) {
  const name = `page${number}`;
  writeFileSync(`pages/${name}.css`, `body { --${name}: ${version} }`);
  writeFileSync(`pages/${name}.js`, `import "./${name}.css"; export const version = VERSION;`);
}

await vite.build({ define, build: { outDir: `${out}/dist`, emptyOutDir: true } });
await esbuild.build({
  entryPoints: ["server.mjs"],
  outfile: `${out}/server.cjs`,
  bundle: true,
  platform: "node",
  define,
});
