<!-- Keeps the fleet map current, and lets the person color it by health or by one pipeline's releases. -->
<script lang="ts">
  import { api, isName } from "../../api/client";
  import { about, fastPoll, query } from "../../api/query.svelte";
  import Card from "../../components/Card.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Segments from "../../components/Segments.svelte";
  import { router } from "../../shell/router.svelte";
  import { Cells, type Zone } from "./cells";
  import FleetMap from "./FleetMap.svelte";

  let { zones, tag, onoutdated }: { zones: Zone[]; tag: string; onoutdated: () => void } = $props();

  const pipeline = $derived(isName(router.param("pipeline")) ? router.param("pipeline") : undefined);
  const byRelease = $derived(pipeline !== undefined && router.param("color") !== "health");
  const pipelines = query(() => api.GET("/v1/pipelines", { params: { query: { limit: 200 } } }), { on: about("pipeline/") });
  const names = $derived(new Set([pipeline, ...(pipelines.data?.items.map(({ name }) => name) ?? [])].filter(Boolean).sort()));

  /** The chunks that have arrived for the chosen pipeline. The server sends only the others. */
  const held = $derived({ pipeline, cells: new Cells() });
  const map = query(
    async () => {
      const store = held;
      const { data } = await api.GET("/v1/fleet/map", {
        params: { query: { pipeline: store.pipeline, known: store.cells.known } },
      });
      store.cells = store.cells.merge(data!.chunks);
      return { data: { layout: data!.layout, releases: data!.releases, cells: store.cells } };
    },
    { every: fastPoll },
  );
  const cells = $derived(map.data?.cells);

  $effect(() => {
    if (map.data && map.data.layout !== tag) onoutdated();
  });
</script>

<Card title="Map">
  {#snippet tools()}
    {#if pipeline}
      <Segments
        label="Color by"
        options={[
          ["", "Release"],
          ["health", "Health"],
        ]}
        value={byRelease ? "" : "health"}
        onchange={(color) => router.setParams({ color })}
      />
    {/if}
    <select
      aria-label="Pipeline"
      value={pipeline ?? ""}
      onchange={(event) => router.setParams({ pipeline: event.currentTarget.value })}
    >
      <option value="">Health of all pipelines</option>
      {#each names as name (name)}<option>{name}</option>{/each}
    </select>
  {/snippet}
  <Loaded query={map}>
    {#if cells}<FleetMap {zones} {cells} releases={byRelease ? map.data?.releases : undefined} />{/if}
  </Loaded>
</Card>
