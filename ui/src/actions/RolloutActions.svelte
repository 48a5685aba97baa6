<!-- The buttons that steer an open rollout. -->
<script lang="ts">
  import type { Rollout } from "../api/types";
  import ActionButton from "./ActionButton.svelte";
  import { abort, pause, promote, resume } from "./rollouts";

  let { rollout, small = false }: { rollout: Rollout; small?: boolean } = $props();
</script>

{#if !rollout.ended && rollout.state !== "rolling-back"}
  <ActionButton action={rollout.paused ? resume(rollout) : pause(rollout)} {small} />
  {#if rollout.purpose === "deploy"}
    {#if rollout.state !== "blocked"}<ActionButton action={promote(rollout)} {small} />{/if}
    <ActionButton action={abort(rollout)} {small} />
  {/if}
{/if}
