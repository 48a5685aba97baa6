<!-- Lists the events of a rollout, newest first. -->
<script lang="ts">
  import type { ServerEvent } from "../../api/types";
  import Card from "../../components/Card.svelte";
  import Few from "../../components/Few.svelte";
  import Sentence from "../../components/Sentence.svelte";
  import Time from "../../components/Time.svelte";
  import { who } from "../../text/format";

  let { events }: { events: ServerEvent[] } = $props();

  const told = $derived(events.filter(({ kind }) => kind !== "rollout.progressed" && kind !== "rollout.gate-judged").reverse());
</script>

{#if told.length > 0}
  <Card title="Timeline">
    <Few items={told} most={6} noun="event">
      {#snippet children(shown)}
        <ol class="rows">
          {#each shown as event (event.seq)}
            <li>
              <span class="muted nowrap"><Time at={event.at} exact /></span>
              <p class="clamp grow"><Sentence text={event.summary} begins /></p>
              {#if who(event.by) !== "Groundswell"}<span class="muted small">by {who(event.by)}</span>{/if}
            </li>
          {/each}
        </ol>
      {/snippet}
    </Few>
  </Card>
{/if}

<style>
  li {
    display: flex;
    gap: 16px;
    padding-block: 8px;
  }
</style>
