<!-- Shows what a rollout's gate waits for, and how far that has come. -->
<script lang="ts">
  import type { Rollout } from "../../api/types";
  import Meter from "../../components/Meter.svelte";
  import Sentence from "../../components/Sentence.svelte";

  let { rollout, gate }: { rollout: Rollout; gate: NonNullable<Rollout["gate"]> } = $props();

  const names: Partial<Record<typeof gate.gate, string>> = {
    bake: "Baking",
    convergence: "Becoming healthy",
    fetch: "Fetching the release",
    "stop-workers": "Stopping the old workers",
    hold: "Holding requests",
    before: "Task before the rollout",
    after: "Task after the rollout",
  };
  const unmeasured = ["fetch", "stop-workers", "hold", "before", "after"];
  const name = $derived(names[gate.gate] ?? "Checking");
  const wave = $derived(rollout.waves[rollout.wave - 1]);
  const progress = $derived(gate.gate === "bake" ? gate.elapsed_ms / gate.limit_ms : wave?.counts.healthy / wave?.targets.count);
</script>

<div class="stack tight" role="group" aria-label="Gate">
  <p class="row wrap">
    <span class="name">
      <strong>{name}</strong>
      {#if rollout.checks.length > 0}<span class="muted">judged by {rollout.checks.join(", ")}</span>{/if}
    </span>
    {#if rollout.waits_for}<span class="muted">Waiting for <Sentence text={rollout.waits_for} /></span>{/if}
  </p>
  {#if !unmeasured.includes(gate.gate)}<Meter label="Progress of the gate" value={progress} />{/if}
</div>

<style>
  .name {
    flex: 1 1 auto;
  }
  div :global([role="progressbar"]) {
    height: 10px;
  }
</style>
