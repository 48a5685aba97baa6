<!-- Shows labels as tags. -->
<script lang="ts">
  let { labels, none = "–" }: { labels: Record<string, string>; none?: string } = $props();
</script>

<span class="row wrap">
  {#each Object.entries(labels) as [name, value]}
    <span class="tag">{name}={value}</span>
  {:else}
    <span class="muted">{none}</span>
  {/each}
</span>
