<!-- Shows the volumes of a deployment. Shows nothing if it has none. -->
<script lang="ts">
  import { api } from "../../api/client";
  import { Paging } from "../../api/paging.svelte";
  import { affecting, query, slowPoll } from "../../api/query.svelte";
  import type { Deployment } from "../../api/types";
  import Notice from "../../components/Notice.svelte";
  import Pager from "../../components/Pager.svelte";
  import Volume from "./Volume.svelte";

  let { deployment }: { deployment: Deployment } = $props();

  const { pipeline, environment, data } = $derived(deployment);
  const paging = new Paging();
  const volumes = query(
    () => api.GET("/v1/volumes", { params: { query: { pipeline, environment, limit: 5, cursor: paging.cursor } } }),
    { on: (event) => affecting(pipeline, event), every: ({ items }) => items.length > 0 && slowPoll },
  );
  // The list includes the volumes of accessories, so that an application's page shows its database.
  const items = $derived(volumes.data?.items ?? []);
  const isPaged = $derived(volumes.data?.next != null || paging.cursor != null);
  const isAlone = (name: string) => !isPaged && items.filter((one) => one.pipeline === name).length === 1;
</script>

{#if data && data.volumes > 0 && !data.has_destination}
  <Notice
    text="This data is at risk: the cluster has no destination, so the snapshots are lost with its machines."
    hint="An administrator can name a bucket or a directory on another machine with `swell backup destination set`."
  />
{/if}
{#each items as listed (listed.id)}<Volume {listed} alone={isAlone(listed.pipeline)} />{/each}
{#if isPaged}<div class="surface"><Pager {paging} next={volumes.data?.next} /></div>{/if}
