<!-- Shows how users' traffic is divided between the new release and the old one. -->
<script lang="ts">
  import type { Deployment } from "../api/types";
  import { percent } from "../text/format";

  let { split }: { split: NonNullable<Deployment["split"]> } = $props();

  const regions = $derived(Object.entries(split.regions));
</script>

<div class="stack tight" role="group" aria-label="Traffic">
  <div class="row">
    <span class="swatch" data-tone="busy"></span>
    <span class="grow truncate"><strong>{percent(split.share)}</strong> <span class="muted">to {split.new_release}</span></span>
    <span class="truncate"><strong>{percent(100 - split.share)}</strong> <span class="muted">to {split.old_release}</span></span>
    <span class="swatch" data-tone="idle"></span>
  </div>
  <div class="shares" aria-hidden="true">
    {#if split.share > 0}<i data-tone="busy" style:flex-grow={split.share}></i>{/if}
    {#if split.share < 100}<i data-tone="idle" style:flex-grow={100 - split.share}></i>{/if}
  </div>
  {#if regions.length > 0}
    <p class="row wrap">
      {#each regions as [region, share]}<span class="tag">{region} {percent(share)}</span>{/each}
    </p>
  {/if}
</div>
