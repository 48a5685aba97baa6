// The users of one case: 1,000 people with cookies, on many loopback addresses. They send requests
// at a steady rate, whether or not earlier ones were answered.

import { randomBytes, randomInt } from "node:crypto";
import { once } from "node:events";
import http from "node:http";
import http2 from "node:http2";
import { setTimeout as sleep } from "node:timers/promises";

const PEOPLE = 1000;
const DEFAULTS = { rate: 40, addresses: 100, scannerRate: 0, patienceMs: 90_000, slowMs: 2500 };

/** The share of requests that go to a case's `extraRoute`. They never count as harmed. */
const EXTRA_SHARE = 0.1;

/** Each route with its percentage of the requests. */
const ROUTES = [
  [30, "GET", () => "/"],
  [30, "GET", () => `/products/${randomInt(20)}`],
  [12, "GET", () => `/search?q=${randomInt(1000)}`],
  [10, "GET", () => "/assets/app.3f9c1a7b.js"],
  [9, "GET", () => "/cart"],
  [5, "GET", () => "/about"],
  [2, "GET", () => "/report"],
  [2, "POST", () => "/checkout"],
].flatMap(([percentage, method, path]) => Array(percentage).fill({ method, path }));

export class Users {
  /** Headers on every request. They tell the application about the world, such as its database. */
  headers = {};
  sent = 0;
  #served = 0;
  #isStopped = false;
  #agent = new http.Agent({ keepAlive: true, timeout: 8000 });
  #sessions = new Map();

  constructor(port, host, trial) {
    Object.assign(this, DEFAULTS, trial.users, { port, host });
    this.people = Array.from({ length: PEOPLE }, (_, number) => ({ address: `127.${number % this.addresses}.0.1` }));
    const visit = { grpc: this.#call, websocket: this.#chat }[trial.protocol] ?? this.#browse;
    if (trial.protocol !== "none")
      this.#repeat(
        () => this.rate,
        () => this.#count(visit),
      );
    if (this.scannerRate)
      this.#repeat(
        () => this.scannerRate,
        () => this.#scan(),
      );
  }

  /** Stops, and returns how many requests failed, were slow or got no answer. */
  async stop() {
    this.#isStopped = true;
    await sleep(this.slowMs);
    this.#agent.destroy();
    this.#sessions.forEach((session) => session.destroy());
    return this.sent - this.#served;
  }

  async #repeat(rate, send) {
    let due = Date.now();
    while (!this.#isStopped) {
      // A request that throws is simply not counted as served.
      send().catch(() => {});
      due += 1000 / rate();
      await sleep(Math.max(0, due - Date.now()), undefined, { ref: false });
    }
  }

  async #count(visit) {
    const person = this.people[randomInt(PEOPLE)];
    if (this.extraRoute && Math.random() < EXTRA_SHARE) return this.#fetch(person, "GET", this.extraRoute);

    this.sent += 1;
    const began = Date.now();
    const isServed = await visit.call(this, person);
    if (isServed && Date.now() - began < this.slowMs) this.#served += 1;
  }

  #browse(person) {
    const route = ROUTES[randomInt(ROUTES.length)];
    return this.#fetch(person, route.method, route.path());
  }

  /** Keeps no cookies. Both releases answer half of these paths with 500. */
  #scan() {
    const stranger = { address: this.addresses > 1 ? "127.200.0.1" : "127.0.0.1" };
    return this.#fetch(stranger, "GET", `/${randomBytes(4).toString("hex")}${Math.random() < 0.5 ? ".php" : ""}`);
  }

  async #fetch(person, method, path) {
    const [response] = await once(this.#send(person, method, path), "response");
    keepCookie(person, response.headers);
    let length = 0;
    for await (const chunk of response) length += chunk.length;
    const isNotTheRelease = "x-background" in response.headers;
    return isNotTheRelease || (response.statusCode === 200 && length > 0);
  }

  async #chat(person) {
    const key = randomBytes(16).toString("base64");
    const upgrade = { connection: "Upgrade", upgrade: "websocket", "sec-websocket-version": 13, "sec-websocket-key": key };
    const [response, socket] = await once(this.#send(person, "GET", "/chat", upgrade), "upgrade");
    keepCookie(person, response.headers);
    socket.resume().on("error", () => socket.destroy());
    await sleep(1500);
    const isOpen = socket.readable;
    socket.destroy();
    return isOpen;
  }

  async #call(person) {
    const headers = { ":method": "POST", ":path": "/shop.Prices/Get", ":authority": this.host };
    const stream = this.#session(person.address).request({ ...headers, "content-type": "application/grpc", te: "trailers" });
    stream.resume().on("error", () => stream.destroy());
    stream.end(Buffer.alloc(5));
    const [trailers] = await once(stream, "trailers");
    return trailers["grpc-status"] === "0";
  }

  #session(localAddress) {
    const open = this.#sessions.get(localAddress);
    if (open && !open.closed && !open.destroyed) return open;

    const session = http2.connect(`http://127.0.0.1:${this.port}`, { localAddress });
    session.on("error", () => session.destroy());
    this.#sessions.set(localAddress, session);
    return session;
  }

  #send(person, method, path, more = {}) {
    const headers = { host: this.host, ...this.headers, ...more };
    if (person.cookie) headers.cookie = person.cookie;
    const connection = { host: "127.0.0.1", port: this.port, localAddress: person.address, agent: this.#agent };
    const request = http.request({ ...connection, method, path, headers });
    const leave = setTimeout(() => request.destroy(), this.patienceMs).unref();
    request.on("close", () => clearTimeout(leave));
    request.on("error", () => request.destroy());
    return request.end();
  }
}

function keepCookie(person, headers) {
  person.cookie = headers["set-cookie"]?.[0].split(";")[0] ?? person.cookie;
}
