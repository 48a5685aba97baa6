<!-- Shows what a rehearsal has found, and what it has left out. -->
<script lang="ts">
  import type { Rehearsal } from "../api/types";
  import Output from "../logs/Output.svelte";
  import { asSentence, who } from "../text/format";
  import Status from "./Status.svelte";

  let { rehearsal }: { rehearsal: Rehearsal } = $props();

  const { state: progress, summary, findings, doubts, accepted, not_rehearsed } = $derived(rehearsal);
  const looks: Record<Rehearsal["state"], [state: string, label: string]> = {
    running: ["running", "Running"],
    waiting: ["needs-decision", "Needs a person"],
    done: ["done", "Rehearsed"],
    stopped: ["failed", "Stopped the deploy"],
    "not-rehearsed": ["inconclusive", "Not rehearsed"],
    abandoned: ["canceled", "Ended early"],
  };
  const look = $derived(looks[progress]);
</script>

<div class="padded stack tight">
  <p><Status state={look[0]} label={look[1]} /></p>
  <p>{asSentence(summary)}</p>
  {#each findings as finding, place (place)}
    {#if !summary.includes(finding.summary)}<p class="muted">{asSentence(finding.summary)}</p>{/if}
    {#if finding.clone_output}<Output text={finding.clone_output} />{/if}
  {/each}
  {#each not_rehearsed.filter((text) => text !== summary) as text, place (place)}<p class="muted">{asSentence(text)}</p>{/each}
  {#if doubts.length > 0}
    <p>{accepted ? `${who(accepted.by)} accepted that` : "A deploy needs a person, because"} {doubts.join(", and ")}.</p>
  {/if}
</div>

<style>
  p {
    overflow-wrap: anywhere;
  }
</style>
