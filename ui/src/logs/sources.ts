// The two streams that can be followed: the output of a running build, and that of a deployment's services.
import type { LogChunk, ServiceLogEntry } from "../api/types";
import { StreamedLog } from "./streamed-log.svelte";

export function buildLog(id: string, attempt: number) {
  let start: number | undefined;
  return new StreamedLog<LogChunk>({
    address: () => `/v1/builds/${id}/log?attempt=${attempt}&follow=true&${start === undefined ? "tail=5000" : `start=${start}`}`,
    take(chunk, log) {
      if (start === undefined) log.numbered = chunk.start === 0;
      start = chunk.end;
      log.write(chunk.text, chunk.at, chunk.phase);
    },
  });
}

export function serviceLog(pipeline: string, environment: string, target: string) {
  /** This stream has no cursor. After a break it is read again from its end, and lines that were shown are skipped. */
  const newest = new Map<string, number>();
  const notices = new Set<string>();
  let shownUntil = new Map<string, number>();
  return new StreamedLog<ServiceLogEntry>({
    address() {
      shownUntil = new Map(newest);
      const parameters = new URLSearchParams({ environment, follow: "true", ...(target ? { target, tail: "2000" } : {}) });
      return `/v1/pipelines/${pipeline}/logs?${parameters}`;
    },
    take(entry, log) {
      if (entry.type === "notice") {
        if (!notices.has(entry.text)) log.write(`${entry.text}\n`, Date.now(), "notice");
        if (notices.size < 1000) notices.add(entry.text);
        return;
      }
      const origin = `${entry.target} ${entry.service}`;
      if (entry.at <= (shownUntil.get(origin) ?? 0)) return;
      newest.set(origin, entry.at);
      log.write(`${entry.text}\n`, entry.at, origin);
    },
  });
}
