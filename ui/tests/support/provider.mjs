// A real OpenID Connect provider behind a private CA. It accepts each code and each refresh token only once.

import { execFileSync } from "node:child_process";
import crypto from "node:crypto";
import { once } from "node:events";
import fs from "node:fs";
import https from "node:https";
import path from "node:path";

import Provider from "oidc-provider";

const CLIENT_SECRET = "the secret of the client";
const FORM = '<link rel="icon" href="data:,"><form><label>Account <input name="account"></label></form>';

export const newKey = () => crypto.generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey;

export class IdentityProvider {
  /** The claims of each account beside its address. An account that is deleted here is refused from then on. */
  accounts = {};
  /** While this is set, ID tokens get these `claims`, this `header`, or a signature by this `key`. */
  forgery;
  /** The refresh tokens that were issued, and the requests for tokens that were refused. */
  refreshTokens = [];
  refusals = [];
  #key = newKey();
  #server;

  /** Starts a provider for the dashboard at `origin`. It ends with the cluster. */
  static async start(cluster, origin) {
    const provider = new IdentityProvider();
    const port = cluster.sparePort();
    provider.issuer = `https://127.0.0.1:${port}`;
    const file = (name) => path.join(cluster.folder, name);
    fs.writeFileSync(file("client-secret"), CLIENT_SECRET);
    provider.caFile = file("ca.pem");
    provider.flags = ["--issuer", provider.issuer, "--client-id", "swell", "--client-secret-file", file("client-secret")];

    provider.#server = https.createServer(certify(cluster.folder), provider.#application(origin).callback());
    await once(provider.#server.listen(port, "127.0.0.1"), "listening");
    cluster.cleanups.push(() => provider.stop());
    return provider;
  }

  stop() {
    this.#server.close();
    this.#server.closeAllConnections();
  }

  #application(origin) {
    const client = { client_id: "swell", client_secret: CLIENT_SECRET, redirect_uris: [`${origin}/ui/sign-in`] };
    const claimsOf = (sub) => ({ sub, email: `${sub}@example.com`, email_verified: true, ...this.accounts[sub] });
    const application = new Provider(this.issuer, {
      clients: [{ ...client, grant_types: ["authorization_code", "refresh_token"] }],
      claims: { email: ["email", "email_verified"], groups: ["groups"] },
      findAccount: (_, accountId) => this.accounts[accountId] && { accountId, claims: () => claimsOf(accountId) },
      jwks: { keys: [this.#key.export({ format: "jwk" })] },
      cookies: { keys: [crypto.randomUUID()] },
      features: { devInteractions: { enabled: false } },
      pkce: { required: () => true },
      rotateRefreshToken: true,
      ttl: { AccessToken: 600, Grant: 3600, IdToken: 600, Interaction: 600, RefreshToken: 3600, Session: 3600 },
    });
    application.on("grant.error", (_, error) => this.refusals.push(error.error_detail));
    application.use(async (context, next) => {
      if (context.path.startsWith("/interaction/")) return askForAccount(application, context);
      await next();
      if (context.body?.refresh_token) this.refreshTokens.push(context.body.refresh_token);
      if (context.body?.id_token && this.forgery) context.body.id_token = this.#forge(context.body.id_token);
    });
    return application;
  }

  #forge(token) {
    const { header, claims, key = this.#key } = this.forgery;
    const change = (part, changes) => {
      const changed = { ...JSON.parse(Buffer.from(part, "base64url")), ...changes };
      return Buffer.from(JSON.stringify(changed)).toString("base64url");
    };
    const parts = token.split(".");
    const signed = `${change(parts[0], header)}.${change(parts[1], claims)}`;
    return `${signed}.${key ? crypto.sign("sha256", Buffer.from(signed), key).toString("base64url") : ""}`;
  }
}

/** The provider's page. It asks for no password. */
async function askForAccount(application, context) {
  const accountId = context.query.account;
  if (!accountId) return (context.body = FORM);
  const { params } = await application.interactionDetails(context.req, context.res);
  const grant = new application.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  const result = { login: { accountId }, consent: { grantId: await grant.save() } };
  context.redirect(await application.interactionResult(context.req, context.res, result));
}

/** Writes `ca.pem`, and returns a key and a certificate from that CA. */
function certify(cwd) {
  const request = (name, more = "") => {
    const line = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=${name} -keyout ${name}.key -out ${name}.pem`;
    execFileSync("openssl", `${line} ${more}`.trim().split(" "), { cwd, stdio: "pipe" });
  };
  request("ca");
  request("provider", "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1");
  return { key: fs.readFileSync(path.join(cwd, "provider.key")), cert: fs.readFileSync(path.join(cwd, "provider.pem")) };
}
