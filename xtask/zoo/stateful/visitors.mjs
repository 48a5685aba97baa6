// The visitors of one case: 2,000 people at 100 addresses, who make four visits a second. That is
// about 13 requests. They follow redirects, run the page's script, log in and buy. They leave at
// the first page that is of no use to them, whatever its status.

import { randomInt } from "node:crypto";
import { once } from "node:events";
import http from "node:http";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { runInNewContext } from "node:vm";

import { ITEMS } from "./cases.mjs";

export const VISITS_A_SECOND = 4;
const PEOPLE = 2000;
const ADDRESSES = 100;
const TIMEOUT_MS = 10_000;
const REDIRECTS_MAX = 3;

const fetchesByScript = new Map();

/** Returns the paths that a script fetches, or undefined if it throws. */
function fetchesOf(script) {
  if (!fetchesByScript.has(script)) {
    const paths = [];
    try {
      runInNewContext(script, { document: {}, fetch: (path) => paths.push(path) }, { timeout: 1000 });
      fetchesByScript.set(script, paths);
    } catch {
      fetchesByScript.set(script, undefined);
    }
  }
  return fetchesByScript.get(script);
}

const chance = (share) => Math.random() < share;
const containing = (part) => (body) => body.includes(part);

/** Ends a visit. */
class Disappointment extends Error {}

export class Visitors {
  /** Visits a second. With 0, nobody comes. */
  rate = VISITS_A_SECOND;
  /** Headers on every request. They tell the application about the world. */
  headers = {};
  /** Each request that has ended: `{ at, ms, status, release, isUseful }`. No answer is status 0. */
  requests = [];
  #isStopped = false;

  constructor(port, host) {
    Object.assign(this, { port, host });
    const person = (_, number) => ({ address: `127.9.0.${1 + (number % ADDRESSES)}`, cookies: new Map() });
    this.people = Array.from({ length: PEOPLE }, person);
    this.#arrive();
  }

  stop() {
    this.#isStopped = true;
  }

  /** Visits begin independently of each other, so the times between them are exponential. */
  async #arrive() {
    let due = Date.now();
    while (!this.#isStopped) {
      if (this.rate > 0) new Visit(this, this.people[randomInt(PEOPLE)]).run();
      due -= (1000 * Math.log(1 - Math.random())) / (this.rate || 1);
      await sleep(Math.max(0, due - Date.now()));
    }
  }
}

/** The requests of one person on one connection. */
class Visit {
  #agent = new http.Agent({ keepAlive: true });

  constructor(visitors, person) {
    Object.assign(this, { visitors, person });
  }

  async run() {
    try {
      await this.#browse();
    } catch (error) {
      if (!(error instanceof Disappointment)) throw error;
    } finally {
      this.#agent.destroy();
    }
  }

  /** 45% begin at the home page, 15% in the app, 20% at an item, and 20% at the login. */
  async #browse() {
    const entrance = randomInt(100);
    if (entrance >= 80) return this.#buy();

    if (entrance < 45) await this.#openHomePage();
    else if (entrance < 60) await this.#openApp();
    if (entrance >= 60 || chance(0.7)) await this.#open("GET", `/item/${randomInt(ITEMS)}`, containing("<button>Buy"));
    if (chance(0.2)) await this.#buy();
  }

  async #openHomePage() {
    const page = await this.#open("GET", "/", containing("<script"));
    const script = await this.#open("GET", page.match(/src="(.*?)"/)[1], fetchesOf);
    for (const path of fetchesOf(script)) await this.#open("GET", path, containing('"price"'));
  }

  /** The app is installed on a phone, so no deploy changes it. */
  #openApp() {
    return this.#open("GET", "/api/feed", containing('"items"'));
  }

  async #buy() {
    this.person.cookies.delete("session");
    await this.#open("POST", "/login", containing("Your account"));
    if (chance(0.6)) await this.#open("POST", "/checkout", containing("Thank you"));
  }

  /** Returns the body at the end of the redirects, if it `isWanted`. */
  async #open(method, path, isWanted, redirects = 0) {
    const at = Date.now();
    const { status, headers, body } = await this.#send(method, path).catch(() => ({ status: 0, headers: {} }));
    const isRedirect = [301, 302].includes(status) && redirects < REDIRECTS_MAX;
    const isUseful = isRedirect || (status === 200 && Boolean(isWanted(body)));
    this.visitors.requests.push({ at, ms: Date.now() - at, status, release: headers["x-release"], isUseful });

    if (!isUseful) throw new Disappointment();
    return isRedirect ? this.#open("GET", headers.location, isWanted, redirects + 1) : body;
  }

  async #send(method, path) {
    const { address, cookies } = this.person;
    const headers = { host: this.visitors.host, accept: "text/html,*/*", ...this.visitors.headers };
    if (cookies.size > 0) headers.cookie = [...cookies.values()].join("; ");
    const connection = { host: "127.0.0.1", port: this.visitors.port, localAddress: address, agent: this.#agent };
    const request = http.request({ ...connection, method, path, headers, signal: AbortSignal.timeout(TIMEOUT_MS) });
    request.on("error", () => request.destroy());

    const [response] = await once(request.end(), "response");
    for (const line of response.headers["set-cookie"] ?? []) cookies.set(line.split("=")[0], line.split(";")[0]);
    return { status: response.statusCode, headers: response.headers, body: await text(response) };
  }
}
