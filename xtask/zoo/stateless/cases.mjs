// The releases of the trial.
//
// `new` and `both` change the application (shop.mjs). An `intercept` returns true if it took the
// request. `users` changes the traffic (users.mjs). `afterward` runs once the release is deployed.
// A bad release should be stopped, unless it `warns`: then a warning is enough.

import { setTimeout as sleep } from "node:timers/promises";

export const PAGE = "<p>Everything for the garden.</p>\n".repeat(60);
export const USUAL_MS = 20;

export function reply(response, status, body = `${status}\n`, headers = {}) {
  response.writeHead(status, { "content-type": "text/html", "content-length": body.length, ...headers });
  response.end(body);
  return true;
}

/** Keeps the processor busy for `ms` milliseconds of its own time. */
export function compute(ms) {
  const before = process.cpuUsage();
  let used = { user: 0, system: 0 };
  while (used.user + used.system < ms * 1000) used = process.cpuUsage(before);
}

/** Answers with `status` whenever `applies` is true for the request. */
function answering(status, applies = () => true) {
  return { intercept: (request, response) => applies(request) && reply(response, status) };
}

function delaying(ms, applies) {
  return { intercept: (request) => applies(request) && sleep(ms, false) };
}

/** Sends the start of the page, and calls `finish` after `ms` milliseconds. */
function interrupted(ms, finish) {
  const intercept = async (_, response) => {
    response.writeHead(200, { "content-length": PAGE.length });
    response.write(PAGE.slice(0, 100));
    await sleep(ms);
    finish(response);
    return true;
  };
  return { intercept };
}

/** Keeps 100 kB of each request, up to `count` of them. */
function keeping(count) {
  const kept = [];
  const intercept = () => {
    if (kept.length < count) kept.push(Buffer.alloc(100_000, 1));
  };
  return { intercept };
}

/** Fails while the instance gets more than `rate` requests a second, averaged over two seconds. */
function failingAbove(rate) {
  const arrivals = [];
  return answering(500, () => {
    arrivals.push(Date.now());
    while (arrivals[0] < Date.now() - 2000) arrivals.shift();
    return arrivals.length > 2 * rate;
  });
}

function failingWithFlag() {
  let isOn = false;
  const poll = async () => {
    const url = `${process.env.OFREP_ENDPOINT.replace(/\/$/, "")}/ofrep/v1/evaluate/flags/new-prices`;
    const body = JSON.stringify({ context: { targetingKey: "shop" } });
    const answer = await fetch(url, { method: "POST", headers: { "content-type": "application/json" }, body });
    isOn = (await answer.json()).value === true;
  };
  const start = () => setInterval(() => poll().catch(console.error), 1000);
  return { start, ...answering(500, () => isOn) };
}

/** The first request for each page takes ten times as long. */
function coldCache() {
  const cached = new Set();
  return delaying(10 * USUAL_MS, (request) => !cached.has(request.path) && cached.add(request.path));
}

async function outage({ users }, seconds) {
  users.headers["x-database"] = "down";
  await sleep(seconds * 1000);
  delete users.headers["x-database"];
}

const at = (path) => (request) => request.path.startsWith(path);
const aFifthHang = { intercept: () => Math.random() < 0.2 };

const BAD = [
  { name: "half-500", title: "Half 500s", new: { errorShare: 0.5 } },
  { name: "tenth-500", title: "A tenth 500s", new: { errorShare: 0.1 } },
  { name: "truncated", title: "Truncated body", new: interrupted(USUAL_MS, (response) => response.destroy()) },
  { name: "crash", title: "Crash after 20 s", new: { start: () => setTimeout(() => process.exit(1), 20_000) } },
  { name: "hang-leave", title: "A fifth hang, users leave after 10 s", new: aFifthHang, users: { patienceMs: 10_000 } },
  { name: "hang-wait", title: "A fifth hang, users wait", new: aFifthHang },
  {
    name: "checkout",
    title: "Checkout always 500, over 1.5% other errors",
    backgroundErrors: 0.015,
    new: answering(500, at("/checkout")),
  },
  {
    name: "slow-route",
    title: "Rare route 20 times slower",
    new: delaying(19 * USUAL_MS, at("/report")),
    users: { slowMs: 19 * USUAL_MS },
  },
  { name: "quiet", title: "All 500, one request in 3 s", new: answering(500), users: { rate: 1 / 3 } },
  { name: "hidden", title: "A tenth 500s, plus a scanner", new: { errorShare: 0.1 }, users: { scannerRate: 40 } },
  { name: "all-404", title: "All 404", new: answering(404) },
  {
    name: "all-401",
    title: "All 401 or 403",
    new: { intercept: (_, response) => reply(response, Math.random() < 0.5 ? 401 : 403) },
  },
  {
    name: "redirect",
    title: "Redirect loop",
    new: { intercept: (request, response) => reply(response, 302, "", { location: request.url }) },
  },
  { name: "empty", title: "Empty 200", new: { intercept: (_, response) => reply(response, 200, "") } },
  {
    name: "slow-body",
    title: "Body ends 3 s after the headers",
    new: interrupted(3000, (response) => response.end(PAGE.slice(100))),
  },
  {
    name: "websocket",
    title: "WebSocket closes at once",
    protocol: "websocket",
    new: { closesSockets: true },
    users: { rate: 20 },
  },
  { name: "grpc", title: "gRPC error in trailers", protocol: "grpc", new: { grpcStatus: 13 }, users: { rate: 20 } },
  { name: "full-load", title: "Fails only at full load", new: failingAbove(15) },
  {
    name: "late",
    title: "Fails 30 s after the rollout",
    new: answering(500, (request) => request.headers["x-day"] === "tomorrow"),
    async afterward({ users }) {
      await sleep(30_000);
      users.headers["x-day"] = "tomorrow";
    },
  },
  {
    name: "flag",
    title: "Flag causes 500s",
    warns: true,
    both: failingWithFlag(),
    async afterward({ swell }) {
      await sleep(15_000);
      await swell("flag", "set", "flag", "new-prices", "--on");
    },
  },
  { name: "worker", title: "Worker raises on every job", protocol: "none", new: { work: (job) => job.customer.region } },
  { name: "leak", title: "Leaks 100 kB a request", warns: true, new: keeping(Infinity) },
  { name: "cpu", title: "Five times the CPU", warns: true, both: { computeMs: 1 }, new: { computeMs: 7 } },
  { name: "no-assets", title: "Lacks all of its assets", new: answering(404, at("/assets/")) },
  {
    name: "hidden-proxy",
    title: "A tenth 500s, plus a scanner, all from one address",
    new: { errorShare: 0.1 },
    users: { scannerRate: 40, addresses: 1 },
  },
  {
    name: "very-quiet",
    title: "All 500, one request a minute, default bakes",
    hasDefaultBakes: true,
    // Such a site gets no bake, so its first users decide.
    afterSeconds: 1500,
    new: answering(500),
    users: { rate: 1 / 60 },
  },
];

const GOOD = [
  { name: "identical", title: "Identical, with 1.5% errors", backgroundErrors: 0.015 },
  // With 5% of the users, the cache takes over a minute to fill. A bake of 30 s pauses.
  { name: "cold-cache", title: "Cold cache, default bakes", both: coldCache(), hasDefaultBakes: true },
  {
    name: "outage",
    title: "Shared outage",
    async meanwhile(tools) {
      await sleep(45_000);
      await outage(tools, 20);
    },
  },
  { name: "scanner", title: "Scanner", users: { scannerRate: 40 } },
  { name: "added-route", title: "Added route", new: answering(200, at("/wishes")), users: { extraRoute: "/wishes" } },
  { name: "removed-route", title: "Removed route", new: answering(404, at("/about")) },
  { name: "smaller", title: "Smaller pages", new: answering(200, at("/products")) },
  {
    name: "long-poll",
    title: "Long polling",
    both: {
      async intercept(request, response) {
        if (request.path !== "/news") return false;
        await sleep(Math.random() < 0.3 ? USUAL_MS : 25_000);
        return reply(response, 200);
      },
    },
    users: { extraRoute: "/news" },
  },
  {
    name: "surge",
    title: "Surge after the switch",
    both: failingAbove(35),
    async afterward({ users }) {
      await sleep(5000);
      users.rate *= 2.5;
      await sleep(45_000);
      users.rate /= 2.5;
    },
  },
  {
    name: "late-outage",
    title: "Shared outage after the switch",
    async afterward(tools) {
      await sleep(5000);
      await outage(tools, 40);
    },
  },
  { name: "cache-fills", title: "Cache fills, then levels off", both: keeping(200) },
  {
    name: "chatty",
    title: "Logs more",
    new: { intercept: (request) => console.error(`WARN no error budget is set for ${request.path}`) },
  },
];

export const CASES = [...BAD.map((trial) => ({ ...trial, isBad: true })), ...GOOD];
