// People sign in through a real identity provider. One server begins each sign-in, another finishes it, and a third serves it.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import fs from "node:fs";
import path from "node:path";
import { promisify } from "node:util";

import { balance } from "./support/balancer.mjs";
import { connection, shows } from "./support/browser.mjs";
import { Pipeline } from "./support/pipeline.mjs";
import { IdentityProvider, newKey } from "./support/provider.mjs";
import { suite } from "./support/suite.mjs";
import { until } from "./support/wait.mjs";

const SERVER_OF = { "/v1/sso/begin": 1, "/v1/sso/finish": 2, "/v1/logins": 2, "/v1/logins/redeem": 1 };
const run = promisify(execFile);
const button = (page) => page.getByRole("button", { name: "Use single sign-on" });

async function enter(page, account) {
  await button(page).click();
  await page.getByLabel("Account").fill(account);
  await page.keyboard.press("Enter");
}

/** Both halves of a page's session, as a thief would copy them. */
async function copySession(page) {
  const cookie = (await page.context().cookies()).map(({ name, value }) => `${name}=${value}`).join("; ");
  return { cookie, authorization: `Session ${await page.evaluate(() => localStorage.getItem("swell.key"))}` };
}

suite("single sign-on", checks, { servers: 3 });

async function checks({ cluster, browser, check }) {
  const pages = new URL(browser.origin).host;
  const origin = await balance(cluster, ({ url }) => (/^\/(v1|git)\//.test(url) ? cluster.servers[SERVER_OF[url] ?? 0] : pages));
  const provider = await IdentityProvider.start(cluster, origin);
  const tab = { as: null, origin, provider: provider.issuer, ignoreHTTPSErrors: true, expected: /status of (4..|503)|WebSocket/ };
  const swell = (line, options) => cluster.swell(line.split(" "), options);
  const statusOf = async (route, headers) => (await fetch(origin + route, { headers })).status;
  const post = (route, body) => {
    const headers = { origin, "content-type": "application/json" };
    return fetch(origin + route, { method: "POST", headers, body: JSON.stringify(body) });
  };
  const signIn = async (open, account, groups, route = "/") => {
    provider.accounts[account] = { groups };
    const page = await open(route, tab);
    await enter(page, account);
    await page.getByRole("button", { name: "Sign out" }).waitFor();
    return page;
  };

  const set = ["sso", "set", ...provider.flags, "--admin-group", "platform", "--renew-every", "2s"];
  await assert.rejects(cluster.swell(set), ({ stdout }) => /certificate/.test(stdout));
  await cluster.swell([...set, "--provider-ca-file", provider.caFile]);
  await swell("grant add group:shop developer --team default");
  await cluster.addTarget("web-1");
  await swell("env create production");
  const shop = await Pipeline.create(cluster, "shop", { build: "true", test: "true" });

  await check("a forged, foreign or replayed answer is refused", async (open) => {
    provider.accounts.eve = { groups: ["platform"] };
    const page = await open("/", tab);
    /** Visits the provider with the tab's cookies, and returns what the page would send to the server. */
    const visit = async () => {
      let { url, flow } = await (await post("/v1/sso/begin")).json();
      while (url.startsWith(provider.issuer)) {
        const answer = await page.request.get(url.includes("/interaction/") ? `${url}?account=eve` : url, { maxRedirects: 0 });
        url = new URL(answer.headers().location, url).href;
      }
      return { flow, ...Object.fromEntries(new URL(url).searchParams) };
    };
    const isRefused = async (body, reason) => {
      const answer = await post("/v1/sso/finish", body);
      assert.match((await answer.json()).detail ?? "accepted", reason);
      assert.deepEqual([answer.status, answer.headers.get("set-cookie")], [403, null]);
    };

    for (const [reason, forgery] of [
      [/issuer/i, { claims: { iss: "https://other.example" } }],
      [/audience/i, { claims: { aud: "another-client" } }],
      [/nonce/i, { claims: { nonce: "another" } }],
      [/nonce/i, { claims: { nonce: undefined } }],
      [/expired/i, { claims: { exp: Math.floor(Date.now() / 1000) - 60 } }],
      [/signature/i, { key: newKey() }],
      [/signature/i, { header: { alg: "none" }, key: null }],
    ]) {
      provider.forgery = forgery;
      await isRefused(await visit(), reason);
    }
    // Signing a token again is not what the server objects to.
    provider.forgery = {};
    const other = await visit();
    const own = await visit();
    await isRefused({ ...own, state: other.state }, /state/);
    await isRefused({ ...own, iss: "https://other.example" }, /issuer/);
    await isRefused({ ...own, code: other.code }, /invalid_grant/);
    assert.deepEqual((await swell("person ls")).items, []);

    assert.equal((await post("/v1/sso/finish", own)).status, 200);
    await isRefused(own, /used already/);
    await isRefused({ ...other, code: own.code }, /invalid_grant/);
    await swell("person rm eve@example.com --yes");

    const { code, state } = await visit();
    await page.goto(`/ui/sign-in?code=${code}&state=${state}`);
    await shows(page, "did not begin in this tab");
  });
  provider.forgery = undefined;

  await check("strangers who begin sign-ins add nothing to the log", async () => {
    const applied = async () => (await cluster.get("/v1/people")).as_of;
    const before = await applied();
    for (let round = 0; round < 50; round++) {
      await (await post("/v1/sso/begin")).json();
      const { flow } = await (await post("/v1/logins")).json();
      assert.equal((await (await post("/v1/logins/redeem", { flow })).json()).token, null);
    }
    assert.ok((await applied()) - before < 25);
  });

  await check("`swell login` lets git push, until the person leaves the group", async (open) => {
    const home = fs.mkdtempSync(path.join(cluster.folder, "home-"));
    const terminal = { cwd: shop.folder, env: { PATH: process.env.PATH, HOME: home, SWELL_ADDR: origin } };
    const login = run(cluster.program, ["login"], terminal);
    cluster.cleanups.push(() => login.child.kill());
    login.child.stdin.end();
    let printed = "";
    login.child.stderr.on("data", (text) => (printed += text));
    const [, address, code] = await until("a code is shown", () => printed.match(/open (\S+) .* code (\S+)\n/));

    const page = await signIn(open, "lin", ["shop"], address);
    await page.getByLabel("Code").fill(code.toLowerCase());
    await page.keyboard.press("Enter");
    assert.match((await login).stdout, /as member:lin@example.com/);
    assert.match(
      (await run(cluster.program, ["whoami"], terminal)).stdout,
      /groups: shop\n.*group:shop +developer +team default/s,
    );

    const helper = `credential.helper=!${cluster.program} git-credential`;
    const push = () => run("git", ["-c", helper, "push", `${origin}/git/shop`, "main"], terminal);
    await shop.commit("Open the shop");
    await push();
    await page.goto("/ui/pipelines/shop");
    await shows(page, "Open the shop");

    // The provider would end the sign-in if two leaders used the same refresh token.
    provider.refusals = [];
    for (const server of [2, 3]) {
      await swell(`cluster transfer-leader ${server}`);
      const issued = provider.refreshTokens.length;
      await until("the sign-in is renewed", () => provider.refreshTokens.length > issued);
    }
    assert.deepEqual(provider.refusals, []);

    provider.accounts.lin.groups = [];
    const session = await copySession(page);
    await until("the role is gone", async () => [403, 404].includes(await statusOf("/v1/pipelines/shop", session)));
    await assert.rejects(push());

    const [token] = fs.readFileSync(path.join(home, ".config/swell/credentials.toml"), "utf8").match(/swell_\w+/);
    const whoami = () => statusOf("/v1/whoami", { authorization: `Bearer ${token}` });
    assert.equal(await whoami(), 200);
    await run(cluster.program, ["logout"], terminal);
    await until("the token has ended", async () => (await whoami()) === 401);
  });

  await check("a group makes an administrator, and a closed account ends pages and tokens", async (open) => {
    const page = await signIn(open, "grace", ["platform", "shop"], "/ui/cluster");
    await shows(page.getByRole("table", { name: "People" }), "grace@example.com");
    const session = await copySession(page);
    const stream = await fetch(`${origin}/v1/events`, { headers: { ...session, accept: "text/event-stream" } });
    assert.match(stream.headers.get("content-type"), /event-stream/);
    let isCut = false;
    Promise.allSettled([stream.text()]).then(() => (isCut = true));

    provider.accounts.grace.groups = ["shop"];
    await until("the stream that she opened as an administrator is cut", () => isCut);
    await until("she is no administrator", async () => (await statusOf("/v1/people", session)) === 403);

    const personal = { authorization: `Bearer ${await cluster.addToken("grace@example.com", "member")}` };
    assert.equal(await statusOf("/v1/pipelines/shop", personal), 200);
    delete provider.accounts.grace;
    await button(page).waitFor();
    assert.equal(await statusOf("/v1/pipelines/shop", personal), 401);
  });

  await check("signing out ends a copied session and its stream, but not the token", async (open) => {
    for (const page of [await signIn(open, "noor", ["shop"]), await open("/", { ...tab, as: "ada" })]) {
      const session = await copySession(page);
      const thief = await open("/", { ...tab, storageState: await page.context().storageState() });
      await connection(thief, /Live/).waitFor();
      await page.getByRole("button", { name: "Sign out" }).click();
      await button(thief).waitFor();
      assert.equal(await statusOf("/v1/whoami", session), 401);
    }
    assert.equal((await swell("whoami", { as: "ada" })).name, "ada");
  });

  await check("with the provider down, a person's token still rolls back", async (open) => {
    const session = await copySession(await signIn(open, "omar", ["shop"]));
    await cluster.addToken("omar@example.com", "member");
    provider.stop();
    await shop.rollout({ id: "b1" });
    await shop.ship("Raise the prices");
    await until("a renewal has failed", () => /cannot use the identity provider/.test(cluster.log()));
    await until("no sign-in begins", async () => (await post("/v1/sso/begin")).status === 503);

    await swell("rollback shop", { as: "omar@example.com" });
    assert.equal((await cluster.get("/v1/deployments")).items[0].stable, "shop@1");
    assert.equal(await statusOf("/v1/pipelines/shop", session), 200);
    const page = await open("/", tab);
    await button(page).click();
    await shows(page, /sign in with a token/i);
  });
}
