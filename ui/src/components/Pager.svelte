<!-- The buttons that move through the pages of a list, if it has several. -->
<script lang="ts">
  import type { Paging } from "../api/paging.svelte";

  let { paging, next }: { paging: Paging; next: string | null | undefined } = $props();

  const canAdvance = $derived(Boolean(next) && next !== paging.cursor);
</script>

{#if next || paging.number > 1}
  <div class="row">
    <span class="grow muted small">Page {paging.number}</span>
    <button class="button small" aria-disabled={paging.number === 1} onclick={() => paging.back()}>Previous page</button>
    <button class="button small" aria-disabled={!canAdvance} onclick={() => canAdvance && paging.forward(next!)}>
      Next page
    </button>
  </div>
{/if}

<style>
  div {
    padding: 10px 16px;
    border-top: 1px solid var(--line);
  }
</style>
