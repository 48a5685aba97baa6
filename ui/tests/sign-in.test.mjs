// Who gets in, and what a stranger's page or half a credential can do: nothing.

import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";

import { connection } from "./support/browser.mjs";
import { suite } from "./support/suite.mjs";

const FREEZE = "/v1/environments/production/freeze";
const REFUSED = /status of 40[13]/;

const form = (page) => page.getByRole("heading", { name: "Sign in" });
const keyOf = (page) => page.evaluate(() => localStorage.getItem("swell.key"));
const cookieOf = async (page) => (await page.context().cookies()).map(({ name, value }) => `${name}=${value}`).join("; ");

suite("signing in", async ({ cluster, browser, check }) => {
  await cluster.swell(["env", "create", "production"]);
  const isFrozen = async () => Boolean((await cluster.get("/v1/environments/production")).frozen);
  const freeze = async (headers) => {
    const request = { method: "POST", headers: { "content-type": "application/json", ...headers }, body: '{"why":"a test"}' };
    return (await fetch(browser.origin + FREEZE, request)).status;
  };

  await check("the link of `swell ui` works once, and leaves the address bar", async (open) => {
    const { hash } = new URL((await cluster.swell(["ui"], { as: "ada" })).url);
    const first = await open(`/${hash}`, { as: null });
    await connection(first, /Live/).waitFor();
    assert.equal(new URL(first.url()).hash, "");

    const second = await open(`/${hash}`, { as: null, expected: REFUSED });
    await form(second).waitFor();
    await second.getByRole("alert").waitFor();
    assert.equal(await keyOf(second), null);
  });

  await check("a stranger's link replaces an open session only when the person agrees", async (open) => {
    const { hash } = new URL((await cluster.swell(["ui"], { as: "sam" })).url);
    const page = await open("/", { as: "ada" });
    const key = await keyOf(page);
    await page.evaluate((hash) => (location.hash = hash), hash);
    const dialog = page.getByRole("dialog", { name: "Use this sign-in link?" });
    await dialog.getByText("ada").first().waitFor();
    assert.equal(await keyOf(page), key);
    await dialog.getByRole("button", { name: "Use the link" }).click();
    await page.getByText("sam", { exact: true }).waitFor();
  });

  await check("a token signs in and is not stored; signing out removes both halves", async (open) => {
    const page = await open("/ui/environments", { as: null, expected: REFUSED });
    const enter = async (token) => {
      await page.getByLabel("Token").fill(token);
      await page.keyboard.press("Enter");
    };
    await enter(cluster.tokens.ada.replace(/.{8}$/, "00000000"));
    await page.getByRole("alert").waitFor();
    await enter(cluster.tokens.ada);
    await page.getByRole("heading", { name: "Environments", level: 1 }).waitFor();

    const { cookies, origins } = await page.context().storageState();
    assert.deepEqual(
      cookies.map(({ httpOnly, sameSite }) => [httpOnly, sameSite]),
      [[true, "Strict"]],
    );
    assert.ok(!JSON.stringify([cookies, origins]).includes(cluster.tokens.ada.slice(-32)));

    await page.getByRole("button", { name: "Sign out" }).click();
    await form(page).waitFor();
    assert.deepEqual([await keyOf(page), await cookieOf(page)], [null, ""]);
  });

  await check("revoking the token ends its open page", async (open) => {
    const created = await cluster.swell(["token", "create", "leaver", "--role", "developer"]);
    cluster.tokens.leaver = created.token;
    const page = await open("/", { as: "leaver", expected: REFUSED });
    await cluster.swell(["token", "revoke", created.id]);
    await form(page).waitFor();
  });

  await check("the page forbids scripts, frames and requests of other origins", async () => {
    const policy = (await fetch(cluster.url)).headers.get("content-security-policy");
    for (const rule of ["default-src 'none'", "script-src 'self'", "connect-src 'self'", "frame-ancestors 'none'"]) {
      assert.ok(policy.split(/; */).includes(rule), policy);
    }
  });

  // A deployed service on another port of the same host is the same site, so the browser sends it the cookie.
  await check("a page on another port changes nothing and reads nothing, even with the key", async (open) => {
    const victim = await open("/");
    const service = http.createServer((_, response) => response.setHeader("content-type", "text/html").end("<form></form>"));
    await once(service.listen(cluster.sparePort(), "127.0.0.1"), "listening");
    cluster.cleanups.push(() => service.close());
    const attacker = await victim.context().newPage();
    await attacker.goto(`http://127.0.0.1:${service.address().port}/`);

    const attack = async ({ url, key }) => {
      const post = { method: "POST", credentials: "include", body: '{"why":"an attack"}' };
      const headers = { "content-type": "application/json", authorization: `Session ${key}` };
      const isRead = (...request) =>
        fetch(...request).then(
          (answer) => answer.type !== "opaque",
          () => false,
        );
      const opens = (protocols) =>
        new Promise((resolve) => {
          const socket = new WebSocket(new URL("/v1/events", url.replace("http", "ws")), protocols);
          [socket.onopen, socket.onclose] = [() => resolve(true), () => resolve(false)];
        });
      return [
        await isRead(url, { ...post, mode: "no-cors" }),
        await isRead(url, { ...post, headers }),
        await isRead(new URL("/v1/whoami", url), { credentials: "include" }),
        await opens(["swell"]),
        await opens(["swell", `swell.session.${key}`]),
      ];
    };
    const url = browser.origin + FREEZE;
    assert.deepEqual(await attacker.evaluate(attack, { url, key: await keyOf(victim) }), [false, false, false, false, false]);

    const answered = attacker.waitForResponse(url);
    await attacker.evaluate((action) => {
      const form = Object.assign(document.forms[0], { action, method: "post", enctype: "text/plain" });
      form.innerHTML = `<input name='{"why":"' value='"}'>`;
      form.submit();
    }, url);
    assert.ok([401, 403].includes((await answered).status()));
    assert.equal(await isFrozen(), false);
  });

  await check("only both halves, from the page's own origin, change something", async (open) => {
    const [page, other] = [await open("/"), await open("/", { as: "admin" })];
    const [cookie, authorization, origin] = [await cookieOf(page), `Session ${await keyOf(page)}`, browser.origin];
    const incomplete = {
      "the cookie alone": { cookie, origin },
      "the key alone": { authorization, origin },
      "the cookie as a token": { authorization: `Bearer ${cookie.split("=")[1]}` },
      "the cookie of another session": { cookie: await cookieOf(other), authorization, origin },
      "another port": { cookie, authorization, origin: "http://127.0.0.1:1" },
      "another host": { cookie, authorization, origin: "https://example.org" },
      "a sandboxed frame": { cookie, authorization, origin: "null" },
    };
    for (const [name, headers] of Object.entries(incomplete)) assert.ok([401, 403].includes(await freeze(headers)), name);
    assert.equal(await isFrozen(), false);

    assert.equal(await freeze({ cookie, authorization, origin }), 200);
    assert.equal(await isFrozen(), true);
  });
});
