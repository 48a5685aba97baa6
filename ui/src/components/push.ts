// Spells out the commands that give a pipeline its first build.
import type { Source } from "../api/types";
import { shellLine } from "../text/format";

export function pushCommands(pipeline: string, source: Source): string[] {
  if (!("hosted" in source)) return [shellLine(["swell", "build", pipeline])];
  const server = location.origin;
  return [
    shellLine(["git", "config", `credential.${server}.helper`, `!swell git-credential --addr ${server}`]),
    shellLine(["git", "push", `${server}/git/${source.hosted}`, "main"]),
  ];
}
