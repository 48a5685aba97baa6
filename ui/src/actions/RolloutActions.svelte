<!-- The buttons that steer an open rollout. -->
<script lang="ts">
  import type { Rollout } from "../api/types";
  import ActionButton from "./ActionButton.svelte";
  import { approve, overrideFreeze } from "./protection";
  import { abort, acceptPlan, pause, promote, resume, skipRehearsal } from "./rollouts";

  let { rollout, small = false }: { rollout: Rollout; small?: boolean } = $props();

  const preparations = ["fetch", "stop-workers", "hold", "before"];
  const mayPromote = $derived(rollout.state !== "blocked" && !preparations.includes(rollout.gate?.gate ?? ""));
</script>

{#if !rollout.ended && rollout.state !== "rolling-back"}
  <!-- The list form of a rollout does not count its missing approvals. -->
  {#if rollout.approvals_missing || rollout.wait_code === "approval"}<ActionButton
      action={approve(rollout)}
      primary
      {small}
    />{/if}
  {#if rollout.wait_code === "frozen" || rollout.wait_code === "freeze-window"}<ActionButton
      action={overrideFreeze(rollout)}
      {small}
    />{/if}
  {#if rollout.wait_code === "rehearsal-doubts"}<ActionButton action={acceptPlan(rollout)} primary {small} />{/if}
  {#if rollout.wait_code === "rehearsal" && !rollout.rehearsal?.only}<ActionButton action={skipRehearsal(rollout)} {small} />{/if}
  <ActionButton action={rollout.paused ? resume(rollout) : pause(rollout)} {small} />
  {#if rollout.purpose === "deploy"}
    {#if mayPromote}<ActionButton action={promote(rollout)} {small} />{/if}
    <ActionButton action={abort(rollout)} {small} />
  {/if}
{/if}
