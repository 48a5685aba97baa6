<!-- Shows a rollout's waves as segments, where the list form of a rollout tells only which wave is current. -->
<script lang="ts">
  import type { Rollout } from "../api/types";
  import { lookOf, placeOf, stateOf } from "./states";

  let { rollout }: { rollout: Rollout } = $props();

  const most = 24;
  const count = $derived(Math.max(1, Math.min(most, rollout.wave_count)));
  const current = $derived(
    rollout.wave_count === 0 || rollout.state === "blocked" ? 0 : Math.ceil((rollout.wave * count) / rollout.wave_count),
  );
  const tone = $derived(lookOf(stateOf(rollout)).tone);
</script>

<span class="bar" role="img" aria-label={placeOf(rollout)}>
  {#each { length: count }, place}
    {const passed = $derived(place + 1 < current || rollout.state === "deployed")}
    <i class={{ reached: passed || place < current }} data-tone={passed && tone !== "warn" ? "good" : passed ? "idle" : tone}></i>
  {/each}
</span>

<style>
  .bar {
    display: flex;
    gap: 3px;
  }
  i {
    flex: 1;
    height: 6px;
    border-radius: 3px;
    background: var(--line);
  }
  .reached {
    background: var(--fill);
  }
</style>
