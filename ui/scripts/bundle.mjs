// Describes how esbuild bundles the dashboard, for both the release build and the development server.
import { readFileSync } from "node:fs";
import { basename, join } from "node:path";
import { fileURLToPath } from "node:url";
import svelte from "esbuild-svelte";

export const root = fileURLToPath(new URL("..", import.meta.url));
export const assetPath = "/ui/assets";

export function options({ development }) {
  return {
    absWorkingDir: root,
    entryPoints: { dashboard: "src/main.ts", icon: "src/wave.icon.svg" },
    outdir: "build/site",
    entryNames: "[name]-[hash]",
    assetNames: "[name]-[hash]",
    publicPath: assetPath,
    loader: { ".icon.svg": "copy", ".svg": "dataurl", ".woff2": "file" },
    bundle: true,
    format: "esm",
    target: ["chrome123", "firefox124", "safari17.5"],
    conditions: ["svelte", "browser", "production"],
    minify: !development,
    sourcemap: development && "inline",
    legalComments: "none",
    metafile: true,
    write: false,
    logLevel: "warning",
    plugins: [svelte({ compilerOptions: { css: "external", runes: true } })],
  };
}

/** The files of a finished build by name, with an index.html that refers to the hashed names. */
export function siteFiles(result) {
  const files = new Map(result.outputFiles.map((file) => [basename(file.path), file.contents]));
  const address = (extension) => `${assetPath}/${[...files.keys()].find((name) => name.endsWith(`.${extension}`))}`;
  const template = readFileSync(join(root, "src/index.html"), "utf8");
  return files.set(
    "index.html",
    template.replace(/%(\w+)%/g, (_, extension) => address(extension)),
  );
}
