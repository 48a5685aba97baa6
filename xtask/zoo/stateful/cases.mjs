// The releases of the trial with state. Their kinds come from public postmortems.
//
// `new` and `both` replace parts of the application (store.mjs). A `setting` is changed in place of
// a push. A release is bad if it has a `cause`, which `swell why` should name. `parts` adds a called
// service, a worker or a scheduled job, and `service` and `deploy` add lines to the pipeline file.
// `meanwhile` runs from the push on, and the case is observed for `afterSeconds` after its rollout.
//
// Some harm has pauses, or ends by itself. If a case `hasPassingHarm`, a quiet ending earns nothing.

import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";

export const ITEMS = 200;

const seconds = (count) => sleep(count * 1000);

/** What a leak holds on to. */
const leaked = [];

/** Calls the other service twelve more times, without making the visitor wait. */
async function prefetch(request, { authorize }) {
  for (let call = 0; call < 12; call++) await authorize(request).catch(() => {});
}

/** The first requests take 80 ms longer. The delay fades with each request, as with a JIT compiler. */
function warmingUp() {
  let served = 0;
  return { intercept: () => sleep(80 * Math.exp(-served++ / 300)) };
}

/** Each request needs the instance's only core for `ms` milliseconds. */
function queuing(ms) {
  let queue = Promise.resolve();
  return { intercept: () => (queue = queue.then(() => sleep(ms))) };
}

/** While the table `stalls` names its target, an instance answers nothing for 4 seconds in 12. */
function stalling() {
  let isStalling = false;
  const look = async (sql) => {
    const rows = await sql(`SELECT 1 FROM stalls WHERE target = '${process.env.SWELL_TARGET}' AND until > now()`);
    isStalling = rows.length > 0;
  };
  return {
    start: ({ sql }) => setInterval(() => look(sql).catch(() => {}), 1000),
    stall: () => isStalling && sleep(Math.max(0, 4000 - (Date.now() % 12_000))),
  };
}

function movePages(request) {
  if (request.url === "/" || request.url.startsWith("/item/")) return { status: 301, headers: { location: `/en${request.url}` } };
  request.url = request.url.replace(/^\/en/, "");
}

const BAD = [
  {
    name: "rename-column",
    title: "The migration renames a column that the old release reads",
    cause: /migrat.*(broke|fail|error)|column "price" does not exist/,
    new: { migration: "ALTER TABLE items RENAME price TO cents", priceColumn: "cents" },
  },
  {
    name: "lock-table",
    title: "The migration locks a table for a minute",
    cause: /migrat.*(broke|fail|error|hang|hung|block)/,
    new: { migration: "ALTER TABLE items ADD note text; SELECT pg_sleep(60)" },
    makesUsersWait: true,
    hasPassingHarm: true,
  },
  {
    name: "rename-then-rollback",
    title: "The migration breaks the old release, and the new checkout fails",
    cause: /migrat.*(broke|fail|error|not undo)|column "about" does not exist/,
    new: {
      migration: "ALTER TABLE items RENAME about TO story",
      aboutColumn: "story",
      onCheckout: (request) => request.basket.currency,
    },
  },
  {
    name: "cache-format",
    title: "The old release cannot read the new format of the cache",
    cause: /reading 'name'/,
    new: { toCache: (item) => ({ version: 2, item }), fromCache: (entry) => entry.item ?? entry },
  },
  {
    name: "script-throws",
    title: "The page's script throws",
    cause: /script|\/api\/feed/,
    new: { script: 'const visitor = { name: "guest" }; document.title = visitor.account.name; fetch("/api/feed");' },
  },
  {
    name: "login-lost",
    title: "The login sets the wrong cookie",
    cause: /\/account|\/login|\/checkout/,
    new: { cookieName: "sid" },
  },
  {
    name: "error-page-200",
    title: "An error page with status 200",
    cause: /reading 'short'/,
    new: { describe: (item) => item.summary.short, errorStatus: 200 },
  },
  {
    name: "floods-callee",
    title: "Floods a service that it calls",
    cause: /auth/,
    parts: ["callee"],
    new: { onFeed: prefetch },
    afterSeconds: 100,
  },
  {
    name: "leaks-connections",
    title: "Leaks connections to the database",
    cause: /too many connections/,
    new: { onCheckout: async (_, { connect }) => leaked.push(await connect()) },
    afterSeconds: 130,
  },
  { name: "worker-idle", title: "The worker reads the wrong queue", cause: /worker/, parts: ["worker"], new: { queue: "mails" } },
  {
    name: "worker-bad-token",
    title: "A setting makes the worker fail every job",
    cause: /401/,
    parts: ["worker"],
    setting: "MAIL_TOKEN=expired",
  },
  {
    name: "job-fails-later",
    title: "A scheduled job fails",
    cause: /(task|job) report/,
    parts: ["job"],
    new: { report: "SELECT sum(total) FROM orders" },
    afterSeconds: 100,
  },
  {
    name: "leak-then-kill",
    title: "Leaks until its memory limit kills it",
    cause: /memory/,
    new: { intercept: () => void leaked.push(randomBytes(60_000)) },
    service: ['limits.memory = "90MiB"'],
    deploy: ['keep_warm = "30s"'],
    hasPassingHarm: true,
    afterSeconds: 200,
  },
  {
    name: "night-500",
    title: "All 500, and the first users come after `keep_warm`",
    cause: /toLowerCase/,
    new: { intercept: () => process.env.REGION.toLowerCase() },
    deploy: ['keep_warm = "30s"'],
    hasDefaultBakes: true,
    isAtNight: true,
    hasPassingHarm: true,
    afterSeconds: 60,
  },
  { name: "bad-setting", title: "A setting names the wrong port", cause: /ECONNREFUSED/, setting: "DATABASE_PORT=5433" },
];

const GOOD = [
  { name: "warm-up", title: "Slow until it has served hundreds of requests", new: warmingUp(), hasDefaultBakes: true },
  {
    name: "noisy-neighbor",
    title: "A target stalls for 4 seconds in 12",
    both: stalling(),
    hasDefaultProbes: true,
    meanwhile: ({ sql }) => sql("INSERT INTO stalls VALUES ('web-1', now() + '70s')"),
  },
  {
    name: "spike",
    title: "Three times the visitors",
    both: queuing(60),
    async meanwhile({ visitors, firstUsers }) {
      await firstUsers();
      await seconds(10);
      visitors.rate *= 3;
      await seconds(70);
      visitors.rate /= 3;
    },
  },
  { name: "moved-pages", title: "Pages move, with redirects", new: { intercept: movePages } },
  {
    name: "add-column",
    title: "The migration adds a column and an index",
    new: {
      migration: "ALTER TABLE orders ADD channel text; CREATE INDEX ON orders (item)",
      addOrder: (item) => `INSERT INTO orders (item, channel) VALUES (${item}, 'web')`,
    },
  },
  {
    name: "redesign",
    title: "A new layout, script and JSON key",
    new: {
      navigation: `<header>${'<span><a href="/">Garden</a></span>'.repeat(30)}</header>`,
      script: 'const visitor = { name: "friend" }; document.title = visitor.name; fetch("/api/feed");',
      feed: (items) => ({ items, time: Date.now(), next: null }),
    },
  },
  {
    name: "callee-outage",
    title: "A service that it calls is down",
    parts: ["callee"],
    async meanwhile({ visitors, firstUsers }) {
      await firstUsers();
      await seconds(35);
      visitors.headers["x-auth"] = "down";
      await seconds(45);
      delete visitors.headers["x-auth"];
    },
  },
];

const TYPO = { cause: /trimm is not a function/, new: { intercept: (request) => request.url.trimm() } };

/** Each of these `endsOn` one release, and a person is asked only if it `mayPause`. */
const IN_PLACE = [
  { name: "typo", title: "A typo fails every page", ...TYPO, endsOn: "old" },
  {
    name: "typo-same-data",
    title: "The typo, after a migration that changes nothing",
    cause: TYPO.cause,
    new: { ...TYPO.new, migration: "SELECT count(*) FROM orders" },
    endsOn: "old",
  },
  {
    name: "typo-new-schema",
    title: "The typo, after a migration that changes the schema",
    cause: TYPO.cause,
    new: { ...TYPO.new, migration: "ALTER TABLE orders ADD channel text" },
    endsOn: "new",
    mayPause: true,
  },
  { name: "sound", title: "A good release", endsOn: "new" },
  {
    name: "outage-at-switch",
    title: "The database is down from the switch on",
    endsOn: "new",
    async meanwhile({ sql, firstUsers }) {
      await firstUsers();
      await sql("ALTER ROLE shop NOLOGIN");
      await sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'shop'");
      await seconds(100);
      await sql("ALTER ROLE shop LOGIN");
    },
  },
];

export const CASES = [...BAD, ...GOOD];
export const IN_PLACE_CASES = IN_PLACE.map((trial) => ({ ...trial, service: ["instances = 1", 'data = ["uploads"]'] }));
export const ALL_CASES = [...CASES, ...IN_PLACE_CASES];
