<!-- Confirms the code of `swell login`. The person types it, so that a stranger's link confirms nothing. -->
<script lang="ts">
  import { Check } from "lucide";
  import { api, Problem } from "../../api/client";
  import { session } from "../../api/session.svelte";
  import Empty from "../../components/Empty.svelte";
  import Page from "../../components/Page.svelte";
  import ProblemNotice from "../../components/ProblemNotice.svelte";

  let code = $state("");
  let busy = $state(false);
  let isConfirmed = $state(false);
  let problem = $state.raw<Problem>();

  async function submit(event: SubmitEvent) {
    event.preventDefault();
    busy = true;
    try {
      await api.POST("/v1/logins/confirm", { body: { code } });
      isConfirmed = true;
    } catch (error) {
      problem = Problem.from(error);
    }
    busy = false;
  }
</script>

<Page title="Sign in a terminal">
  <div class="surface" aria-live="polite">
    {#if isConfirmed}
      <Empty icon={Check} title="Code confirmed" text="Return to your terminal. You can close this page." />
    {:else}
      <form class="stack padded" onsubmit={submit}>
        <p>Enter the code that <code>swell login</code> shows. That terminal can then act as {session.person?.name}.</p>
        <p><strong>Never enter a code that someone else gave you.</strong></p>
        {#if problem}<ProblemNotice {problem} />{/if}
        <label class="field">
          Code <input
            class="mono"
            placeholder="XXXX-XXXX-XXXX"
            autocomplete="off"
            spellcheck="false"
            required
            bind:value={code}
          />
        </label>
        <button class="button primary" disabled={busy}>Confirm</button>
      </form>
    {/if}
  </div>
</Page>

<style>
  .surface {
    max-width: 480px;
  }
</style>
