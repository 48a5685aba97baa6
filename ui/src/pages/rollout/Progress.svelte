<!-- The top of the rollout's page: its state in a sentence, its waves, its traffic and its gate. -->
<script lang="ts">
  import Remedies from "../../actions/Remedies.svelte";
  import { besides } from "../../actions/remedies";
  import type { Rollout } from "../../api/types";
  import Sentence from "../../components/Sentence.svelte";
  import { lookOf, stateOf } from "../../components/states";
  import TrafficSplit from "../../components/TrafficSplit.svelte";
  import { to } from "../../shell/router.svelte";
  import { asSentence } from "../../text/format";
  import Gate from "./Gate.svelte";
  import { headlineOf, reasonOf } from "./headline";
  import Waves from "./Waves.svelte";

  let { rollout, summary, hint }: { rollout: Rollout; summary: string; hint?: string | null } = $props();

  const reason = $derived(reasonOf(rollout, summary));
  // The head of the page already has the buttons for this rollout.
  const remedies = $derived(
    (rollout.remedies ?? []).map((one) => (one.button?.id === rollout.id ? { ...one, button: null } : one)),
  );
  const details = $derived(besides(hint ?? "", remedies));
  const atGate = $derived(
    !rollout.ended && !rollout.paused && rollout.gate && rollout.state !== "rolling-back" && rollout.state !== "blocked",
  );
</script>

<section class="surface" aria-label="Progress" data-tone={lookOf(stateOf(rollout)).tone}>
  <div class="headline">
    <p class="state">{headlineOf(rollout)}</p>
    {#if reason && !atGate}<p><Sentence text={reason} begins /></p>{/if}
    {#if rollout.next_step && !rollout.paused}<p class="muted"><Sentence text={rollout.next_step} begins /></p>{/if}
    {#if remedies.length > 0}<Remedies {remedies} />{/if}
    {#if details}
      <p class="muted">
        <Sentence text={asSentence(details)} />
        <a class="link" href={to.deployment(rollout.pipeline, rollout.environment)}>Open the instances and their logs</a>
      </p>
    {/if}
  </div>
  {#if rollout.waves.length > 0}<Waves {rollout} />{/if}
  {#if rollout.traffic || atGate}
    <div class="gauges">
      {#if rollout.traffic}<div><TrafficSplit split={rollout.traffic} /></div>{/if}
      {#if atGate && rollout.gate}<div><Gate {rollout} gate={rollout.gate} /></div>{/if}
    </div>
  {/if}
</section>

<style>
  section {
    overflow: clip;
  }
  .headline {
    padding: 16px 20px;
    border-bottom: 1px solid var(--line);
    background: linear-gradient(100deg, var(--wash), var(--surface) 85%);
  }
  .state {
    font-size: 17px;
    font-weight: 580;
    letter-spacing: -0.015em;
    line-height: 1.4;
  }
  .state + p {
    margin-top: 3px;
  }
  .gauges {
    display: flex;
    flex-wrap: wrap;
  }
  .gauges > div {
    display: grid;
    flex: 1 1 320px;
    align-content: end;
    padding: 14px 20px 18px;
    box-shadow:
      -1px -1px var(--line),
      0 -1px var(--line);
  }
</style>
