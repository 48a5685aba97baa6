<!-- Lists what each gate of a rollout has found, newest first. -->
<script lang="ts">
  import type { Rollout } from "../../api/types";
  import Card from "../../components/Card.svelte";
  import Few from "../../components/Few.svelte";
  import Sentence from "../../components/Sentence.svelte";
  import Status from "../../components/Status.svelte";
  import Time from "../../components/Time.svelte";
  import { percent } from "../../text/format";

  let { verdicts }: { verdicts: Rollout["verdicts"] } = $props();
</script>

<Card title="Verdicts">
  <Few items={verdicts.toReversed()} most={6} noun="verdict">
    {#snippet children(shown)}
      <ul class="rows">
        {#each shown as { verdict, wave, gate, traffic, evidence, at }, place (place)}
          <li>
            <span class="verdict"><Status state={verdict} /></span>
            <div class="text">
              <p class="clamp"><Sentence text={evidence} begins /></p>
              <p class="muted small">
                Wave {wave} · {gate}{traffic ? ` at ${percent(traffic.share)} of the traffic` : ""}
              </p>
            </div>
            <span class="muted small nowrap"><Time {at} exact /></span>
          </li>
        {/each}
      </ul>
    {/snippet}
  </Few>
</Card>

<style>
  li {
    display: flex;
    flex-wrap: wrap;
    justify-content: space-between;
    gap: 2px 12px;
  }
  .verdict {
    width: 104px;
  }
  .text {
    flex: 1 1 280px;
  }
  @media (max-width: 620px) {
    .text {
      order: 1;
    }
  }
</style>
