<!-- Asks before a sign-in link replaces the open session. -->
<script lang="ts">
  import { session } from "../api/session.svelte";
  import Dialog from "../components/Dialog.svelte";
  import ProblemNotice from "../components/ProblemNotice.svelte";

  let { code }: { code: string } = $props();

  const close = () => (session.offeredCode = undefined);

  async function accept() {
    await session.signIn({ code });
    // Loading the page again drops everything that was read with the former session.
    if (!session.problem) location.reload();
  }
</script>

<Dialog title="Use this sign-in link?" {close}>
  <div class="stack padded">
    <p>You are signed in as {session.person?.name}. The link would sign you in as the person who made it.</p>
    {#if session.problem}<ProblemNotice problem={session.problem} />{/if}
    <div class="row wrap">
      <button class="button primary" data-first onclick={close}>Stay signed in</button>
      <button class="button" onclick={accept}>Use the link</button>
    </div>
  </div>
</Dialog>
