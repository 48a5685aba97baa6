<!-- Shows all targets, as a map and as a table. -->
<script lang="ts">
  import { Boxes } from "lucide";
  import { api } from "../../api/client";
  import { about, query } from "../../api/query.svelte";
  import Empty from "../../components/Empty.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Page from "../../components/Page.svelte";
  import { plural } from "../../text/format";
  import { countOf, zonesOf } from "./cells";
  import MapCard from "./MapCard.svelte";
  import TargetTable from "./TargetTable.svelte";

  const layout = query(() => api.GET("/v1/fleet/layout"), { on: about("target/") });
  const zones = $derived(layout.data ? zonesOf(layout.data).filter(({ targets }) => targets.length > 0) : []);
  const total = $derived(countOf(zones));
  const regions = $derived([...new Set(zones.map(({ region }) => region))]);
</script>

<Page title="Fleet">
  {#snippet subtitle()}
    {#if total > 0}{plural(total, "target")} in {plural(zones.length, "zone")} of {plural(regions.length, "region")}{/if}
  {/snippet}
  <Loaded query={layout}>
    {#snippet children({ tag })}
      {#if total > 0}
        <MapCard {zones} {tag} onoutdated={() => layout.refetch()} />
        <TargetTable {regions} />
      {:else}
        <div class="surface">
          <Empty
            icon={Boxes}
            title="No targets yet"
            text="A target is a machine that runs your releases. This prints a token with which its agent joins."
            command="swell cluster token --role agent"
          />
        </div>
      {/if}
    {/snippet}
  </Loaded>
</Page>
