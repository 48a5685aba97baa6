<!-- Buttons that set a parameter of the address to a time shortly before now. -->
<script lang="ts">
  import { router } from "../../shell/router.svelte";

  let { parameter }: { parameter: string } = $props();

  const minutes = { "10m": 10, "1h": 60, "24h": 1440 };
</script>

<div class="row">
  {#each Object.entries(minutes) as [name, count] (name)}
    <button class="button" onclick={() => router.setParams({ [parameter]: String(Date.now() - count * 60_000) })}>
      {name} ago
    </button>
  {/each}
</div>

<style>
  div {
    align-self: end;
  }
</style>
