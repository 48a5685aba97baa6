<!-- Links to the first few targets of a set, and counts the rest. -->
<script lang="ts">
  import type { TargetSet } from "../api/types";
  import { to } from "../shell/router.svelte";
  import { number } from "../text/format";

  let { targets, most = 8 }: { targets: TargetSet; most?: number } = $props();

  const names = $derived(targets.names.slice(0, most));
</script>

<span class="row wrap">
  {#each names as name (name)}<a class="tag" href={to.target(name)}>{name}</a>{/each}
  {#if targets.count > names.length}<span class="muted small">and {number(targets.count - names.length)} more</span>{/if}
</span>
