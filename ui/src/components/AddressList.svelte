<!-- Links to the services of a deployment, as their users reach them. -->
<script lang="ts">
  import type { Addresses } from "../api/types";

  let { services }: { services: Addresses["services"] } = $props();

  const opens = (url: string) => /^https?:\/\/[^*]+$/.test(url);
</script>

<ul class="rows">
  {#each services as { service, urls } (service)}
    <li class="row wrap">
      <strong>{service}</strong>
      {#each urls as url}
        {#if opens(url)}<a class="link" href={url} target="_blank" rel="noreferrer">{url}</a>{:else}<span>{url}</span>{/if}
      {:else}
        <span class="muted">No gateway serves a domain of this service.</span>
      {/each}
    </li>
  {/each}
</ul>

<style>
  li {
    column-gap: 16px;
    overflow-wrap: anywhere;
  }
</style>
