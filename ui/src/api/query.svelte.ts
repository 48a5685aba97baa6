// The one way in which pages get data: a request that is repeated when its inputs change, an event concerns it, or a poll is due.
import { untrack } from "svelte";
import { ownerOf } from "../text/format";
import { body, Problem, type Reply } from "./client";
import { backoff, live } from "./live.svelte";
import type { ServerEvent } from "./types";

const shortestGap = 250;
export const slowPoll = 5_000;
export const fastPoll = 1_000;

interface Options<Data> {
  /** Whether an event may have changed the answer. */
  on?: (event: ServerEvent) => boolean;
  /** The time until the next poll, for figures that change without events. */
  every?: number | ((data: Data) => number | false);
}

export interface Query<Data> {
  /** The last answer. It stays while a request fails, and while the first request for new inputs is in flight. */
  data: Data | undefined;
  problem: Problem | undefined;
  /** Whether the present inputs have no answer yet. */
  pending: boolean;
  refetch(): void;
}

class State<Data> implements Query<Data> {
  data = $state.raw<Data>();
  problem = $state.raw<Problem>();
  pending = $state(true);
  refetch = () => {};
}

/** The reactive values that `request` reads are its inputs. It returns no reply while there is nothing to ask. */
export function query<Data>(request: () => Reply<Data> | undefined, options: Options<Data> = {}): Query<Data> {
  const state = new State<Data>();
  $effect(() => {
    const first = request();
    return untrack(() => {
      state.pending = first !== undefined;
      state.problem = undefined;
      if (first) return keepCurrent(state, first, request, options);
      state.data = undefined;
    });
  });
  return state;
}

function keepCurrent<Data>(
  state: Query<Data>,
  first: Reply<Data>,
  request: () => Reply<Data> | undefined,
  options: Options<Data>,
) {
  let stopped = false;
  let busy = false;
  let wanted = false;
  let failures = 0;
  let timer: number | undefined;

  async function settle(reply: Reply<Data>) {
    busy = true;
    wanted = false;
    const started = performance.now();
    const outcome = await body(reply).then(
      (data) => ({ data, problem: undefined }),
      (problem: Problem) => ({ data: state.pending ? undefined : state.data, problem }),
    );
    if (stopped) return;
    Object.assign(state, outcome, { pending: false });
    failures = outcome.problem ? failures + 1 : 0;
    // A server that answers slowly gets a rest that is twice as long as its answer took.
    const took = performance.now() - started;
    const rest = Math.min(slowPoll, Math.max(shortestGap - took, 2 * took));
    timer = setTimeout(() => {
      busy = false;
      if (wanted) return refetch();
      const delay = nextPoll();
      if (delay) timer = setTimeout(() => live.connected && refetch(), delay - took - rest);
    }, rest);
  }

  function nextPoll() {
    if (state.problem) return state.problem.retryable && backoff(failures + 1);
    return typeof options.every === "function" ? options.every(state.data as Data) : options.every;
  }

  function refetch() {
    wanted = true;
    if (busy || stopped || document.hidden) return;
    clearTimeout(timer);
    const reply = untrack(request);
    if (reply) void settle(reply);
  }

  const changes = options.on || options.every;
  const unsubscribe = live.subscribe((event) => {
    const outdated = state.problem ? state.problem.retryable : changes || wanted;
    if (event ? options.on?.(event) : outdated) refetch();
  });
  state.refetch = refetch;
  void settle(first);
  return () => {
    stopped = true;
    clearTimeout(timer);
    unsubscribe();
  };
}

/** Matches events about these subjects. A subject that ends with a slash, such as `build/`, matches all of its kind. */
export function about(...subjects: string[]) {
  return ({ subject }: ServerEvent) => subjects.some((one) => (one.endsWith("/") ? subject.startsWith(one) : subject === one));
}

/** Matches events that can change what a pipeline builds or runs. */
export function affecting(pipeline: string, event: ServerEvent) {
  return event.pipeline ? ownerOf(event.pipeline) === ownerOf(pipeline) : about("environment/", "target/")(event);
}
