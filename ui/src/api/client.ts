// Sends requests to the server with this browser's key, and turns every failure into a Problem.
import createClient from "openapi-fetch";
import { neutralizeAll } from "../text/neutralize";
import type { paths } from "./schema";
import type { Remedy } from "./types";

const keyName = "swell.key";
const requestTimeout = 30_000;

/** This origin's half of the credential. The other half is a cookie that scripts cannot read. */
export const sessionKey = {
  get: () => localStorage.getItem(keyName),
  set: (key: string) => localStorage.setItem(keyName, key),
  clear: () => localStorage.removeItem(keyName),
  onRefused: () => {},
};

/** A refusal by the server, or with status 0 a request that got no answer. */
export class Problem extends Error {
  constructor(
    readonly status: number,
    readonly detail: string,
    readonly hint: string,
    readonly retryable = true,
    /** The server's stable name for the reason. */
    readonly code?: string,
    readonly remedies: Remedy[] = [],
  ) {
    super(detail);
  }

  static from(error: unknown): Problem {
    return error instanceof Problem
      ? error
      : new Problem(0, "The server did not answer.", "Check your connection, and try again.");
  }
}

async function problemOf(response: Response): Promise<Problem> {
  const body = neutralizeAll(await response.json().catch(() => null));
  if (body?.detail) return new Problem(response.status, body.detail, body.hint, body.retryable, body.code, body.remedies);
  return new Problem(response.status, `The server answered with status ${response.status}.`, "Try again in a moment.");
}

export async function send(request: Request, signal: AbortSignal): Promise<Response> {
  const key = sessionKey.get();
  if (key) request.headers.set("Authorization", `Session ${key}`);
  const response = await fetch(request, { signal });
  if (response.ok) return response;
  if (response.status === 401 && key && key === sessionKey.get()) sessionKey.onRefused();
  throw await problemOf(response);
}

let reads = new AbortController();

/** Gives up all reads in flight, which would otherwise hang on a connection that was cut silently. */
export function abandonReads() {
  reads.abort();
  reads = new AbortController();
}

export const api = createClient<paths>({
  fetch(request) {
    const timeout = AbortSignal.timeout(requestTimeout);
    return send(request, request.method === "GET" ? AbortSignal.any([timeout, reads.signal]) : timeout);
  },
});

export type Reply<Body> = Promise<{ data?: Body }>;

/** The body of a reply, with its text made safe to show. */
export async function body<Body>(reply: Reply<Body>): Promise<Body> {
  try {
    return neutralizeAll((await reply).data as Body);
  } catch (error) {
    throw Problem.from(error);
  }
}

/** Whether the server accepts this text as a name, or as the beginning of one. */
export const isName = (text: string) => /^[a-z0-9](\.?[a-z0-9_-])*$/.test(text) && text.length <= 63;
