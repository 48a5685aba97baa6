// The application of the trial with state: a shop with a database, a cache in that database, logins
// and a queue of mails. `node store.mjs CASE old|new ROLE` runs one of `ROLES`, with the changes
// that cases.mjs lists for that release.

import { createHash, randomBytes, randomInt } from "node:crypto";
import { once } from "node:events";
import http from "node:http";
import { setTimeout as sleep } from "node:timers/promises";

import { ALL_CASES, ITEMS } from "./cases.mjs";
import { Connection, literal, queryOnce } from "./postgres.mjs";

const SCHEMA = `
  CREATE TABLE schema_migrations (version text);
  CREATE ROLE shop LOGIN CONNECTION LIMIT 50;
  GRANT ALL ON SCHEMA public TO shop;
  SET ROLE shop;
  CREATE TABLE items (id int PRIMARY KEY, name text, price int, about text, views int DEFAULT 0);
  INSERT INTO items SELECT n, 'Tool ' || n, 500 + n, repeat('Sturdy. ', 15 + n % 45) FROM generate_series(0, ${ITEMS - 1}) n;
  CREATE TABLE cache (item int PRIMARY KEY, entry text, expires timestamptz);
  CREATE TABLE sessions (token text PRIMARY KEY);
  CREATE TABLE orders (id serial, item int);
  CREATE TABLE mails (id serial, queue text, state text DEFAULT 'waiting', queued timestamptz DEFAULT now());
  CREATE TABLE stalls (target text, until timestamptz);`;

const DATABASE = { host: "db", port: Number(process.env.DATABASE_PORT), user: "shop" };
const POOL = { idleMax: 3, lifetimeMs: 10_000 };
const CALLS_A_SECOND_MAX = 8;

/** The parts of the sound release that a case may replace. */
const SOUND = {
  migration: SCHEMA,
  priceColumn: "price",
  aboutColumn: "about",
  toCache: (item) => item,
  fromCache: (entry) => entry,
  script: 'const visitor = { name: "guest" }; document.title = visitor.name; fetch("/api/feed");',
  navigation: `<nav>${'<a href="/">Garden</a>'.repeat(20)}</nav>`,
  describe: (item) => item.about,
  feed: (items) => ({ items, time: Date.now() }),
  cookieName: "session",
  addOrder: (item) => `INSERT INTO orders (item) VALUES (${item})`,
  errorStatus: 500,
  queue: "mail",
  report: "SELECT count(*) FROM orders",
};

const [name, release, role] = process.argv.slice(2);
const trial = ALL_CASES.find((trial) => trial.name === name);
const code = { ...SOUND, ...trial.both, ...trial[release] };
const SCRIPT_PATH = `/assets/app.${createHash("sha1").update(code.script).digest("hex").slice(0, 10)}.js`;

const idle = [];
const calls = [];

/** What the hooks of a case may use. */
const tools = { sql, authorize, connect: () => Connection.open(DATABASE) };

async function sql(statement) {
  const connection = idle.pop() ?? (await tools.connect());
  try {
    return await connection.query(statement);
  } finally {
    const isYoung = Date.now() - connection.openedAt < POOL.lifetimeMs;
    if (connection.isOpen && isYoung && idle.length < POOL.idleMax) idle.push(connection);
    else connection.close();
  }
}

/** Asks the called service, if the case has one. It learns of its outage from the visitor. */
async function authorize(request) {
  if (!process.env.AUTH_URL) return;
  const headers = { "x-auth": request.headers["x-auth"] ?? "up" };
  const [answer] = await once(http.get(process.env.AUTH_URL, { headers, signal: AbortSignal.timeout(8000) }), "response");
  answer.resume();
  if (answer.statusCode !== 200) throw new Error(`auth answered ${answer.statusCode}`);
}

function page(content, status = 200) {
  const head = `<head><meta name="csrf" content="${randomBytes(8).toString("hex")}"></head>`;
  return { status, body: `<html>${head}<body>${code.navigation}<main>${content}</main></body></html>` };
}

function redirect(location, headers = {}) {
  return { status: 302, headers: { location, ...headers } };
}

async function someItems(count) {
  const rows = await sql(`SELECT id, name, ${code.priceColumn} FROM items ORDER BY random() LIMIT ${count}`);
  return rows.map(([id, name, price]) => ({ id, name, price }));
}

async function cachedItem(id) {
  const [cached] = await sql(`SELECT entry FROM cache WHERE item = ${id} AND expires > now()`);
  if (cached) return code.fromCache(JSON.parse(cached[0]));

  const [[name, price, about]] = await sql(`SELECT name, ${code.priceColumn}, ${code.aboutColumn} FROM items WHERE id = ${id}`);
  const item = { label: { name }, price, about };
  const entry = literal(JSON.stringify(code.toCache(item)));
  await sql(`INSERT INTO cache VALUES (${id}, ${entry}, now() + '20s')
    ON CONFLICT (item) DO UPDATE SET entry = excluded.entry, expires = excluded.expires`);
  return item;
}

async function homePage() {
  const offers = (await someItems(8)).map((item) => `<li>${item.name}: ${item.price}</li>`);
  return page(`<ul>${offers.join("")}</ul><script src="${SCRIPT_PATH}"></script>`);
}

async function feed(request) {
  code.onFeed?.(request, tools);
  await authorize(request);
  return { headers: { "content-type": "application/json" }, body: JSON.stringify(code.feed(await someItems(10))) };
}

async function itemPage(request) {
  await authorize(request);
  const id = Number(request.url.split("/").at(-1));
  const item = await cachedItem(id);
  await sql(`UPDATE items SET views = views + 1 WHERE id = ${id}`);
  return page(`<h1>${item.label.name}</h1><p>${code.describe(item)}</p><b>${item.price}</b><button>Buy</button>`);
}

async function logIn() {
  const token = randomBytes(8).toString("hex");
  await sql(`INSERT INTO sessions VALUES ('${token}')`);
  return redirect("/account", { "set-cookie": `${code.cookieName}=${token}; Path=/` });
}

async function checkOut(request) {
  await code.onCheckout?.(request, tools);
  await sql(code.addOrder(randomInt(ITEMS)));
  await sql("INSERT INTO mails (queue) VALUES ('mail')");
  return page("<h1>Thank you</h1>");
}

/** Sends visitors without a session to the login, and the others to `handler`. */
function forCustomers(handler) {
  return async (request) => {
    const token = request.headers.cookie?.match(/\bsession=(\w+)/)?.[1] ?? "";
    const sessions = await sql(`SELECT 1 FROM sessions WHERE token = '${token}'`);
    return sessions.length > 0 ? handler(request) : redirect("/login");
  };
}

const ROUTES = {
  "GET /": homePage,
  [`GET ${SCRIPT_PATH}`]: () => ({ headers: { "content-type": "text/javascript" }, body: code.script }),
  "GET /api/feed": feed,
  "GET /item/:id": itemPage,
  "GET /login": () => page('<form method="post"><input name="email"></form>'),
  "POST /login": logIn,
  "GET /account": forCustomers(() => page("<h1>Your account</h1>")),
  "POST /checkout": forCustomers(checkOut),
};

async function answerAsShop(request) {
  const early = await code.intercept?.(request);
  if (early) return early;
  const handler = ROUTES[`${request.method} ${request.url.replace(/\/\d+$/, "/:id")}`];
  return handler ? handler(request) : page("<h1>Not found</h1>", 404);
}

/** Refuses all calls while the instance gets too many, averaged over two seconds. */
function answerAsAuth(request) {
  calls.push(Date.now());
  while (calls[0] < Date.now() - 2000) calls.shift();
  const isAvailable = calls.length <= 2 * CALLS_A_SECOND_MAX && request.headers["x-auth"] !== "down";
  return isAvailable ? { body: "allowed" } : { status: 503, body: "unavailable" };
}

async function answerOrApologize(answer, request) {
  await code.stall?.();
  if (request.url === "/healthz") return { body: "ok" };
  try {
    return await answer(request);
  } catch (error) {
    console.error(error);
    return page("<h1>Something went wrong</h1>", code.errorStatus);
  }
}

function serve(answer) {
  code.start?.(tools);
  const server = http.createServer({ keepAliveTimeout: 0 }, async (request, response) => {
    request.resume();
    const { status = 200, headers, body = "" } = await answerOrApologize(answer, request);
    response.writeHead(status, { "content-type": "text/html", "content-length": body.length, "x-release": release, ...headers });
    response.end(body);
  });
  server.listen(process.env.PORT, process.env.ADDRESS);
}

async function sendMails() {
  const waiting = `SELECT id FROM mails WHERE state = 'waiting' AND queue = '${code.queue}' LIMIT 5 FOR UPDATE SKIP LOCKED`;
  for (const [id] of await sql(`UPDATE mails SET state = 'taken' WHERE id IN (${waiting}) RETURNING id`)) {
    if (process.env.MAIL_TOKEN === "valid") {
      await sql(`UPDATE mails SET state = 'sent' WHERE id = ${id}`);
      console.log(`INFO mail ${id} is sent`);
    } else {
      console.log(`ERROR mail ${id} was refused with status 401`);
    }
  }
}

async function work() {
  for (;;) {
    await sendMails().catch(console.error);
    await sleep(500);
  }
}

const ROLES = {
  web: () => serve(answerAsShop),
  auth: () => serve(answerAsAuth),
  worker: work,
  migrate: () => queryOnce({ ...DATABASE, user: "postgres" }, code.migration),
  report: async () => console.log(await queryOnce(DATABASE, code.report)),
};
await ROLES[role]();
