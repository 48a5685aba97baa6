<!-- The remedies of a refusal, a blocked rollout or a condition, with the best one first. -->
<script lang="ts">
  import type { Remedy } from "../api/types";
  import RemedyRow from "./RemedyRow.svelte";

  let { remedies }: { remedies: Remedy[] } = $props();

  // Something to read is no alternative to something to do.
  const first = $derived(remedies.findIndex(({ kind }) => kind !== "look"));
</script>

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
