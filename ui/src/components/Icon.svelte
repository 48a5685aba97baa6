<!-- Draws one of lucide's icons as decoration beside a text. -->
<script lang="ts">
  import type { IconNode } from "lucide";

  let { icon, size = 16 }: { icon: IconNode; size?: number } = $props();
</script>

<svg width={size} height={size} viewBox="0 0 24 24" aria-hidden="true">
  {#each icon as shape (shape)}
    <svelte:element this={shape[0]} xmlns="http://www.w3.org/2000/svg" {...shape[1]} />
  {/each}
</svg>

<style>
  svg {
    flex: none;
    fill: none;
    stroke: currentColor;
    stroke-linecap: round;
    stroke-linejoin: round;
    stroke-width: 2;
  }
</style>
