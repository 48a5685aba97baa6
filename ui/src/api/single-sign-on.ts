// Takes this tab to the identity provider and back. Only the tab that began a sign-in can finish it.
import { router } from "../shell/router.svelte";
import { api, body, Problem } from "./client";

const storageName = "swell.sso";

export const isBackFromProvider = () => location.pathname === "/ui/sign-in";

export async function goToProvider() {
  const { url, flow } = await body(api.POST("/v1/sso/begin"));
  sessionStorage.setItem(storageName, JSON.stringify({ flow, from: location.href }));
  location.assign(url);
}

/** Puts the address back to where the sign-in began, and exchanges the provider's code for a session. */
export async function finishSignIn() {
  const answer = new URLSearchParams(location.search);
  const { flow, from } = JSON.parse(sessionStorage.getItem(storageName) ?? "{}");
  sessionStorage.removeItem(storageName);
  history.replaceState(null, "", from ?? "/");
  router.read();

  const code = answer.get("code");
  if (!flow) throw new Problem(400, "This sign-in did not begin in this tab.", "Sign in again.");
  if (!code) {
    // Anybody can write this address, so it shows only the error's code.
    const error = answer.get("error")?.match(/^\w{1,40}$/)?.[0] ?? "no code";
    throw new Problem(400, `The identity provider refused the sign-in (${error}).`, "Try again, or ask an administrator.");
  }
  return body(api.POST("/v1/sso/finish", { body: { flow, code, state: answer.get("state") ?? "", iss: answer.get("iss") } }));
}
