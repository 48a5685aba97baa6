<!-- Lists the commits that one release has and another lacks. -->
<script lang="ts">
  import { api } from "../api/client";
  import { query } from "../api/query.svelte";
  import { asSentence, pipelineOf, shortHash } from "../text/format";
  import Few from "./Few.svelte";
  import Loaded from "./Loaded.svelte";
  import Notice from "./Notice.svelte";

  let { from, to }: { from: string; to: string } = $props();

  const older = $derived(from);
  const newer = $derived(to);
  const between = query(() =>
    api.GET("/v1/pipelines/{name}/commits", { params: { path: { name: pipelineOf(newer) }, query: { from: older, to: newer } } }),
  );
</script>

<Loaded query={between}>
  {#snippet children({ commits, more, unavailable, warning })}
    {#if warning}<Notice text={warning} />{/if}
    <Few items={commits} most={5} noun="commit" total={more ? Infinity : commits.length}>
      {#snippet children(shown)}
        <ul class="rows">
          {#each shown as commit (commit.id)}
            <li class="commit">
              <span class="mono muted nowrap">{shortHash(commit.id)}</span>
              <bdi class="truncate" title="{commit.subject} ({commit.author})">{commit.subject}</bdi>
              <bdi class="author muted small truncate">{commit.author}</bdi>
            </li>
          {:else}
            <li class="muted">{unavailable ? asSentence(unavailable) : `${to} has no commit that ${from} lacks.`}</li>
          {/each}
        </ul>
      {/snippet}
    </Few>
  {/snippet}
</Loaded>

<style>
  li {
    padding-block: 8px;
  }
  .commit {
    display: grid;
    grid-template-columns: auto minmax(0, 1fr);
    align-items: baseline;
    column-gap: 8px;
  }
  .author {
    grid-column: 2;
  }
</style>
