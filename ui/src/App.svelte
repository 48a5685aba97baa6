<!-- The root of the dashboard: the sign-in form, or the pages once the person is signed in. -->
<script lang="ts">
  import { session } from "./api/session.svelte";
  import { router } from "./shell/router.svelte";
  import Shell from "./shell/Shell.svelte";
  import SignIn from "./shell/SignIn.svelte";

  void session.start();
</script>

<svelte:window
  onclick={(event) => router.follow(event)}
  onpopstate={() => router.read()}
  onhashchange={() => location.hash.startsWith("#sign-in=") && session.start()}
  onstorage={() => session.identify()}
/>

{#if session.state === "signed-in"}
  <Shell />
{:else if session.state !== "checking"}
  <SignIn />
{/if}
