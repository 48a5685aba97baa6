<!-- Lists the earlier rollouts of a deployment, with buttons that go back to a release or lift its quarantine. -->
<script lang="ts">
  import ActionButton from "../../actions/ActionButton.svelte";
  import { clearQuarantine } from "../../actions/administration";
  import { rollBack } from "../../actions/rollouts";
  import type { Deployment } from "../../api/types";
  import Card from "../../components/Card.svelte";
  import Few from "../../components/Few.svelte";
  import ReleaseCommit from "../../components/ReleaseCommit.svelte";
  import Status from "../../components/Status.svelte";
  import Time from "../../components/Time.svelte";
  import { to } from "../../shell/router.svelte";

  let { deployment }: { deployment: Deployment } = $props();

  const { pipeline, environment, stable, history, quarantined } = $derived(deployment);
</script>

<Card title="Releases">
  <Few items={history} most={5} noun="release">
    {#snippet children(shown)}
      <ol class="rows">
        {#each shown as past (past.rollout)}
          {const newest = $derived(history.find(({ release }) => release === past.release) === past)}
          <li class="row wrap">
            <div class="release">
              <p class="row wrap">
                <Status state={past.end} form="icon" />
                <a href={to.rollout(past.rollout)}><strong>{past.release}</strong></a>
                <span class="muted small">{past.end.replace("-", " ")} <Time at={past.at} /></span>
              </p>
              <div class="small"><ReleaseCommit release={past.release} /></div>
            </div>
            {#if newest && past.release === stable}
              <span class="tag">Current</span>
            {:else if newest && quarantined.some(({ release }) => release === past.release)}
              <ActionButton action={clearQuarantine(environment, past.release)} small />
            {:else if newest && past.end === "deployed"}
              <ActionButton action={rollBack(pipeline, environment, past.release)} label="Go back to this" small />
            {/if}
          </li>
        {:else}
          <li class="muted">No rollout has ended here yet.</li>
        {/each}
      </ol>
    {/snippet}
  </Few>
</Card>

<style>
  .release {
    flex: 1 1 200px;
  }
</style>
