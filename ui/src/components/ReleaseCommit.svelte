<!-- Shows the commit that a release was built from. -->
<script lang="ts">
  import { api } from "../api/client";
  import { query } from "../api/query.svelte";
  import CommitLine from "./CommitLine.svelte";

  let { release }: { release: string } = $props();

  const id = $derived(release);
  const found = query(() => api.GET("/v1/releases/{id}", { params: { path: { id } } }));
</script>

<div>
  {#if found.data}<CommitLine pipeline={found.data.pipeline} id={found.data.commit} claimed={!!found.data.uploaded_by} />{/if}
</div>

<style>
  div {
    min-height: 1lh;
  }
</style>
