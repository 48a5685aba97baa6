<!-- Shows the gate at which a rollout stands, and how much of its time has passed. -->
<script lang="ts">
  import { live } from "../../api/live.svelte";
  import type { Rollout } from "../../api/types";
  import Meter from "../../components/Meter.svelte";
  import { now } from "../../text/clock";
  import { duration, number, plural } from "../../text/format";

  let { rollout, gate }: { rollout: Rollout; gate: NonNullable<Rollout["gate"]> } = $props();

  const name = $derived(gate.gate === "bake" ? "Baking" : gate.gate === "convergence" ? "Becoming healthy" : "Checking");

  // The server records the elapsed time only now and then, so the page counts on from the last record.
  const recorded = $derived(gate.elapsed_ms);
  const place = $derived(`${rollout.wave}.${rollout.step}`);
  const running = $derived(!rollout.paused && live.connected);
  const since = $derived({ place, running, at: Date.now() - recorded });
  const elapsed = $derived(Math.min(gate.limit_ms, running ? now() - since.at : recorded));
  const wave = $derived(rollout.waves[rollout.wave - 1]);
</script>

<div class="stack tight" role="group" aria-label="Gate">
  <p class="row">
    <strong class="nowrap">{rollout.paused ? "Paused" : name}</strong>
    <span class="grow muted truncate">{rollout.checks.length > 0 ? `judged by ${rollout.checks.join(", ")}` : ""}</span>
    <span class="muted figures nowrap">
      {#if gate.gate === "bake"}
        {duration(Math.floor(elapsed / 1000) * 1000)} of {duration(gate.limit_ms)}
      {:else if wave}
        {number(wave.counts.healthy)} of {plural(wave.targets.count, "target")}
      {/if}
    </span>
  </p>
  <Meter
    label="Progress of the gate"
    value={gate.gate === "bake" ? elapsed / gate.limit_ms : wave?.counts.healthy / wave?.targets.count}
  />
</div>

<style>
  div :global([role="progressbar"]) {
    height: 10px;
  }
</style>
