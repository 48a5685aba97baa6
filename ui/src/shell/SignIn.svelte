<!-- Offers single sign-on if the cluster has it, a one-time link, and a token. -->
<script lang="ts">
  import { api, body, Problem } from "../api/client";
  import { session } from "../api/session.svelte";
  import { goToProvider } from "../api/single-sign-on";
  import Command from "../components/Command.svelte";
  import ProblemNotice from "../components/ProblemNotice.svelte";
  import Logo from "./Logo.svelte";

  let token = $state("");
  let busy = $state(false);
  let hasProvider = $state(false);

  async function useProvider() {
    await goToProvider().catch((error) => (session.problem = Problem.from(error)));
  }

  $effect(() => {
    if (session.state !== "signed-out") return;
    // Without an answer, the other ways to sign in remain.
    body(api.GET("/v1/sso")).then(
      ({ sso }) => (hasProvider = sso),
      () => {},
    );
  });

  async function submit(event: SubmitEvent) {
    event.preventDefault();
    busy = true;
    await session.signIn({ token: token.trim() });
    busy = false;
  }

  $effect(() => {
    if (session.state !== "unreachable") return;
    const timer = setInterval(() => document.hidden || session.identify(), 5000);
    return () => clearInterval(timer);
  });
</script>

<svelte:head><title>Sign in · Groundswell</title></svelte:head>

<main>
  <Logo />
  <div class="surface stack">
    {#if session.state === "unreachable" && session.problem}
      <h1>Waiting for the server</h1>
      <ProblemNotice problem={session.problem} retry={() => session.identify()} />
    {:else}
      <h1>Sign in</h1>
      {#if session.problem}<ProblemNotice problem={session.problem} />{/if}
      {#if hasProvider}
        <button class="button primary" onclick={useProvider}>Use single sign-on</button>
        <p class="or muted small">or use a link</p>
      {/if}
      <div class="stack tight">
        <p class="muted">Run this command in a terminal. It prints a link that signs you in once.</p>
        <Command line="swell ui" />
      </div>
      <p class="or muted small">or paste a token</p>
      <form class="stack" onsubmit={submit}>
        <label class="field">Token <input type="password" autocomplete="off" required bind:value={token} /></label>
        <button class={["button", { primary: !hasProvider }]} disabled={busy}>Sign in</button>
      </form>
    {/if}
  </div>
  <p class="muted small">This is the server at {location.host}.</p>
</main>

<style>
  main {
    display: grid;
    grid-template-columns: min(100%, 400px);
    place-content: center;
    justify-items: center;
    gap: 24px;
    min-height: 100dvh;
    padding: 16px 16px 12vh;
    background: radial-gradient(90% 55% at 50% 110%, color-mix(in srgb, var(--accent-fill) 22%, transparent), transparent);
  }
  .surface {
    width: 100%;
    padding: 28px;
  }
  .or {
    display: flex;
    align-items: center;
    gap: 12px;
  }
  .or::before,
  .or::after {
    flex: 1;
    border-top: 1px solid var(--line);
    content: "";
  }
</style>
