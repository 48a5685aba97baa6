<!-- A list of names and values, which are given as pairs of dt and dd. -->
<script lang="ts">
  import type { Snippet } from "svelte";

  let { children }: { children: Snippet } = $props();
</script>

<dl class="padded">{@render children()}</dl>

<style>
  dl {
    display: grid;
    grid-template-columns: max-content minmax(0, 1fr);
    gap: 8px 24px;
  }
  dl :global(dt) {
    color: var(--muted);
  }
</style>
