// Looks up commits, which never change, in batches and only once.
import { SvelteMap } from "svelte/reactivity";
import { api, body } from "./client";
import { live } from "./live.svelte";
import type { Commit } from "./types";

const batchSize = 50;
const cacheSize = 5_000;

const commits = new SvelteMap<string, Commit>();
const asked = new Set<string>();
const waiting = new Map<string, string[]>();

async function fetchBatch(pipeline: string, ids: string[]) {
  try {
    const params = { path: { name: pipeline }, query: { ids: ids.join(",") } };
    const answer = await body(api.GET("/v1/pipelines/{name}/commits", { params }));
    for (const commit of answer.commits) commits.set(commit.id, commit);
    for (const id of [...commits.keys()].slice(0, -cacheSize)) {
      commits.delete(id);
      asked.delete(id);
    }
  } catch {
    // The page shows the bare hash until the next connection asks again.
    for (const id of ids) asked.delete(id);
  }
}

function flush() {
  for (const [pipeline, ids] of waiting) {
    while (ids.length > 0) void fetchBatch(pipeline, ids.splice(0, batchSize));
  }
  waiting.clear();
}

/** The commit, once it has been fetched. */
export function commitOf(pipeline: string, id: string): Commit | undefined {
  // Reading the state of the connection makes the caller ask again after a break.
  void live.connected;
  if (!asked.has(id)) {
    asked.add(id);
    if (waiting.size === 0) setTimeout(flush);
    waiting.set(pipeline, [...(waiting.get(pipeline) ?? []), id]);
  }
  return commits.get(id);
}
