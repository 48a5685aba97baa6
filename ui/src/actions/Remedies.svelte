<!-- The remedies of a refusal, a blocked rollout or a condition, with the best one first. -->
<script lang="ts">
  import type { Remedy } from "../api/types";
  import Sentence from "../components/Sentence.svelte";
  import { asSentence } from "../text/format";
  import { besides } from "./remedies";
  import RemedyRow from "./RemedyRow.svelte";

  let { remedies, hint }: { remedies: Remedy[]; hint?: string | null } = $props();

  const rest = $derived(besides(hint ?? "", remedies));
  // Something to read is no alternative to something to do.
  const first = $derived(remedies.findIndex(({ kind }) => kind !== "look"));
</script>

{#if rest}<p class="muted"><Sentence text={asSentence(rest)} /></p>{/if}
<ul aria-label="Remedies">
  {#each remedies as remedy, place (place)}
    <RemedyRow {remedy} isAlternative={place > first && remedy.kind !== "look"} />
  {/each}
</ul>

<style>
  ul {
    display: grid;
    gap: 4px;
    margin-top: 4px;
  }
</style>
