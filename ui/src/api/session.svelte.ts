// Signs this browser in and out.
import { api, body, Problem, sessionKey } from "./client";
import { finishSignIn, isBackFromProvider } from "./single-sign-on";
import type { Whoami } from "./types";

class Session {
  person = $state.raw<Whoami>();
  state = $state<"checking" | "signed-in" | "signed-out" | "unreachable">("checking");
  problem = $state.raw<Problem>();
  /** The code of a link that was opened during a session. Any other site can send a browser to a link of its own. */
  offeredCode = $state<string>();

  /** Uses the stored key if it is valid, and else the one-time link in the address. */
  async start() {
    if (isBackFromProvider()) return this.#begin(finishSignIn());
    const code = location.hash.match(/^#sign-in=(.+)$/)?.[1];
    if (code) history.replaceState(null, "", location.pathname + location.search);
    if (sessionKey.get() || !code) await this.identify();
    if (code && sessionKey.get()) this.offeredCode = code;
    else if (code) await this.signIn({ code });
  }

  signIn(credential: { token: string } | { code: string }) {
    return this.#begin(body(api.POST("/v1/browser-sessions", { body: credential })));
  }

  async #begin(answer: Promise<{ key: string }>) {
    try {
      const { key } = await answer;
      sessionKey.set(key);
      await this.identify();
    } catch (error) {
      this.problem = Problem.from(error);
      if (this.state === "checking") this.state = "signed-out";
    }
  }

  async identify() {
    if (!sessionKey.get()) return this.forget();
    try {
      this.person = await body(api.GET("/v1/whoami"));
      this.problem = undefined;
      this.state = "signed-in";
    } catch (error) {
      if (this.state === "signed-out") return;
      this.problem = Problem.from(error);
      this.state = "unreachable";
    }
  }

  async signOut() {
    const isEnded = await api.DELETE("/v1/browser-sessions").then(
      () => true,
      () => false,
    );
    // Without the key the cookie is useless, so this browser is signed out even if the server does not answer.
    this.forget();
    const hint = "If someone may have copied the session, ask an administrator to revoke its token.";
    this.problem = isEnded ? undefined : new Problem(503, "This browser is signed out, but the server did not confirm it.", hint);
  }

  forget() {
    sessionKey.clear();
    this.state = "signed-out";
  }
}

export const session = new Session();

sessionKey.onRefused = () => {
  session.forget();
  session.problem = new Problem(401, "Your session has ended.", "Sign in again to continue.");
};
