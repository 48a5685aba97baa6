<!-- Links to the services of a deployment, as their users reach them. -->
<script lang="ts">
  import type { Addresses } from "../api/types";
  import Sentence from "./Sentence.svelte";

  let { services }: { services: Addresses["services"] } = $props();

  const opens = (url: string) => /^https?:\/\/[^*]+$/.test(url);
</script>

<ul class="rows">
  {#each services as { service, urls, calls } (service)}
    <li class="row wrap">
      <strong>{service}</strong>
      {#each urls as url}
        {#if opens(url)}<a class="link" href={url} target="_blank" rel="noreferrer">{url}</a>{:else}<span>{url}</span>{/if}
      {:else}
        <span class="muted">{calls?.internal ? "Internal" : "No gateway serves a domain of this service."}</span>
      {/each}
      {#if calls}
        <span><code>{calls.url}</code> <span class="muted">for {["this pipeline", ...calls.callers].join(", ")}</span></span>
        {#each calls.problems as problem}<span class="problem muted"><Sentence text={problem} begins /></span>{/each}
      {/if}
    </li>
  {/each}
</ul>

<style>
  li {
    column-gap: 16px;
    overflow-wrap: anywhere;
  }
  .problem {
    flex-basis: 100%;
  }
</style>
