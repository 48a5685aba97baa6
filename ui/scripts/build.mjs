// Builds the dashboard into the flat folder OUT_DIR, and lists the bundled npm packages in OUT_DIR/../packages.json.
import { mkdirSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { build } from "esbuild";
import { options, root, siteFiles } from "./bundle.mjs";

function bundledPackages({ outputs }) {
  const inputs = Object.values(outputs).flatMap((output) => Object.entries(output.inputs));
  const folders = inputs
    .filter(([, input]) => input.bytesInOutput > 0)
    .flatMap(([path]) => path.match(/^.*node_modules\/(@[^/]+\/)?[^/]+/)?.[0] ?? []);
  return [...new Set(folders)].sort().map((folder) => {
    const path = resolve(root, folder);
    const { name, version, license } = JSON.parse(readFileSync(join(path, "package.json"), "utf8"));
    return { name, version, license, path };
  });
}

if (process.argv.length !== 3) {
  console.error("Usage: node scripts/build.mjs OUT_DIR");
  process.exit(2);
}
const out = resolve(process.argv[2]);
const result = await build(options({ development: false }));

mkdirSync(out, { recursive: true });
const earlierAssets = readdirSync(out).filter((name) => /-[A-Z0-9]{8}\.\w+$/.test(name));
for (const name of earlierAssets) rmSync(join(out, name));
for (const [name, contents] of siteFiles(result)) writeFileSync(join(out, name), contents);
writeFileSync(join(out, "../packages.json"), JSON.stringify(bundledPackages(result.metafile), null, 2));
