<!-- Answers what changed since a given time, and what ran where at a given time. The address holds the question. -->
<script lang="ts">
  import Page from "../../components/Page.svelte";
  import Segments from "../../components/Segments.svelte";
  import { router } from "../../shell/router.svelte";
  import Changes from "./Changes.svelte";
  import Placements from "./Placements.svelte";

  const view = $derived(router.param("at") ? "placements" : "changes");
</script>

<Page title="Activity">
  {#snippet subtitle()}What changed, who changed it, and what ran where{/snippet}
  {#snippet actions()}
    <Segments
      label="View"
      options={[
        ["changes", "What changed"],
        ["placements", "What ran where"],
      ]}
      value={view}
      onchange={(chosen) => router.setParams({ at: chosen === "changes" ? "" : String(Date.now()) })}
    />
  {/snippet}
  {#if view === "changes"}<Changes />{:else}<Placements />{/if}
</Page>
