// Reads the log of an ended attempt in pages, and keeps only those that were shown last.
import { SvelteMap } from "svelte/reactivity";
import { api, body, Problem } from "../api/client";
import type { Line, Log } from "./log";

const pageSize = 250;
const mostPages = 40;

export class StoredLog implements Log {
  readonly first = 0;
  readonly numbered = true;
  readonly growing = false;
  end = $state(0);
  ready = $state(false);
  firstError = $state<number>();
  problem = $state.raw<Problem>();

  #pages = new SvelteMap<number, Line[]>();
  #wanted = [0];
  #busy = false;

  constructor(
    private id: string,
    private attempt: number,
  ) {}

  line(index: number) {
    return this.#pages.get(Math.floor(index / pageSize))?.[index % pageSize];
  }

  show(from: number, to: number) {
    const margin = pageSize / 4;
    const pages = [from, to, from - margin, to + margin].map((index) => Math.floor(index / pageSize));
    this.#wanted = pages.filter((page) => page === 0 || (page > 0 && page * pageSize < this.end));
    void this.#load();
  }

  retry() {
    this.problem = undefined;
    void this.#load();
  }

  async search(search: string) {
    const params = { path: { id: this.id }, query: { attempt: this.attempt, search } };
    const { lines, match_count } = await body(api.GET("/v1/builds/{id}/log/excerpt", { params }));
    return { indexes: lines.filter(({ matches }) => matches).map(({ number }) => number - 1), total: match_count };
  }

  /** Fetches one page at a time, so that dragging the scroll bar skips the pages on its way. */
  async #load() {
    const page = this.#wanted.find((wanted) => !this.#pages.has(wanted));
    if (this.#busy || this.problem || page === undefined) return;
    this.#busy = true;
    try {
      const params = { path: { id: this.id }, query: { attempt: this.attempt, from: page * pageSize + 1, count: pageSize } };
      const answer = await body(api.GET("/v1/builds/{id}/log/lines", { params }));
      this.#pages.set(
        page,
        answer.lines.map(({ text, at, phase }) => ({ text, at, origin: phase })),
      );
      const spare = [...this.#pages.keys()].filter((held) => !this.#wanted.includes(held));
      if (this.#pages.size > mostPages) this.#pages.delete(spare[0]);
      this.end = answer.line_count;
      this.firstError = answer.first_error == null ? undefined : answer.first_error - 1;
      this.ready = true;
    } catch (error) {
      this.problem = Problem.from(error);
    }
    this.#busy = false;
    void this.#load();
  }
}
