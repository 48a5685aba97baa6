<!-- What the watch has found since a release reached all users, with the ways to end a held recheck. -->
<script lang="ts">
  import type { Rollout } from "../api/types";
  import Notice from "../components/Notice.svelte";
  import ActionButton from "./ActionButton.svelte";
  import { keep, rollBack } from "./rollouts";

  let { of }: { of: Pick<Rollout, "pipeline" | "environment" | "watch"> } = $props();
  const { pipeline, environment, watch } = $derived(of);
</script>

{#if watch && watch.state !== "watching" && watch.state !== "kept"}
  <Notice tone={watch.state === "not-at-fault" ? "idle" : "warn"} text={watch.summary} hint={watch.hint}>
    {#if watch.state === "held"}
      <ActionButton action={rollBack(pipeline, environment)} small />
      <ActionButton action={keep(pipeline, environment, watch.rollout)} small />
    {/if}
  </Notice>
{/if}
