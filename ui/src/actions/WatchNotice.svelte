<!-- What the watch has found by comparing with the time before, with the ways to end a withdrawal. -->
<script lang="ts">
  import type { Rollout } from "../api/types";
  import Notice from "../components/Notice.svelte";
  import ActionButton from "./ActionButton.svelte";
  import { keep, rollBack } from "./rollouts";

  let { of }: { of: Pick<Rollout, "pipeline" | "environment" | "watch"> } = $props();
  const { pipeline, environment, watch } = $derived(of);
  const isCalm = $derived(watch?.state === "not-at-fault" || watch?.state === "probation");
</script>

{#if watch && watch.state !== "watching" && watch.state !== "kept"}
  <Notice tone={isCalm ? "idle" : "warn"} text={watch.summary} hint={watch.hint}>
    {#if watch.state === "comparing"}
      <ActionButton action={rollBack(pipeline, environment)} small />
      <ActionButton action={keep(pipeline, environment, watch.rollout)} small />
    {/if}
  </Notice>
{/if}
