// Keeps one WebSocket open for the server's events, and knows whether the page is current.
import { abandonReads, api, sessionKey } from "./client";
import type { ServerEvent } from "./types";

/** The server sends a frame at least every 10 seconds. */
const silenceLimit = 14_000;
const longestDelay = 5_000;
/** The server refuses a cursor that is too old. Every page refetches after a break, so an old cursor is not worth the risk. */
const cursorLifetime = 60_000;

/** Called with each event, and without one when anything may have changed, as after a break. */
type Listener = (event?: ServerEvent) => void;

export const backoff = (failures: number) => Math.min(longestDelay, 400 * 2 ** failures) * (0.5 + Math.random() / 2);

class Live {
  connected = $state(false);
  /** The last time at which the page was known to be current, while the connection is broken. */
  staleSince = $state<number>();

  #listeners = new Set<Listener>();
  #socket?: WebSocket;
  #timer?: number;
  #cursor?: string;
  #heardAt = Date.now();
  #failures = 0;
  #generation = 0;

  subscribe(listener: Listener) {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  /** Stays connected while the tab is visible, until the returned function is called. */
  start() {
    const stopped = new AbortController();
    const { signal } = stopped;
    document.addEventListener("visibilitychange", () => this.reconnect(), { signal });
    addEventListener("online", () => this.reconnect(), { signal });
    addEventListener("offline", () => this.#lose(Date.now()), { signal });
    this.#heardAt = Date.now();
    void this.reconnect();
    return () => {
      stopped.abort();
      this.#close();
    };
  }

  async reconnect() {
    this.#close();
    if (document.hidden) return;
    const generation = this.#generation;
    this.#expectFrame();
    // A browser does not tell why a handshake failed, so a plain request finds out whether the session has ended.
    const reachable = this.#failures === 0 || (navigator.onLine && (await api.GET("/v1/whoami").catch(() => false)));
    if (generation !== this.#generation) return;
    if (reachable) this.#open();
    else this.#lose(this.#heardAt);
  }

  #open() {
    const resume = this.#cursor && Date.now() - this.#heardAt < cursorLifetime;
    const address = `${location.origin.replace(/^http/, "ws")}/v1/events${resume ? `?after=${this.#cursor}` : ""}`;
    this.#cursor = undefined;
    this.#socket = new WebSocket(address, ["swell", `swell.session.${sessionKey.get()}`]);
    this.#socket.onmessage = ({ data }) => this.#receive(JSON.parse(data));
    this.#socket.onclose = () => {
      // The plain request before this attempt was answered. Behind a proxy that blocks WebSockets, each attempt serves as a poll.
      const blocked = this.#failures > 0;
      this.#lose(this.connected ? Date.now() : this.#heardAt);
      if (blocked) this.announce();
    };
  }

  #receive(frame: { event?: ServerEvent; cursor?: string; problem?: unknown }) {
    if (frame.problem) return this.#lose(this.#heardAt);
    this.#cursor = frame.event?.seq ?? frame.cursor;
    this.#heardAt = Date.now();
    this.#expectFrame();
    const event = this.connected ? frame.event : undefined;
    if (this.connected && !event) return;
    this.connected = true;
    this.staleSince = undefined;
    this.#failures = 0;
    this.announce(event);
  }

  announce(event?: ServerEvent) {
    for (const listener of this.#listeners) listener(event);
  }

  #expectFrame() {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => {
      abandonReads();
      this.#lose(this.#heardAt);
    }, silenceLimit);
  }

  #lose(since: number) {
    this.#close();
    this.staleSince ??= since;
    this.#timer = setTimeout(() => this.reconnect(), backoff(this.#failures++));
  }

  #close() {
    this.#generation++;
    clearTimeout(this.#timer);
    this.connected = false;
    if (!this.#socket) return;
    const socket = this.#socket;
    this.#socket = undefined;
    socket.onmessage = socket.onclose = null;
    // Closing a socket during its handshake writes a warning to the console.
    if (socket.readyState === WebSocket.CONNECTING) socket.onopen = () => socket.close();
    else socket.close();
  }
}

export const live = new Live();
