<!-- Shows the place that receives the cluster's backups and snapshots, or what is at risk without one. -->
<script lang="ts">
  import { DatabaseBackup } from "lucide";
  import { api } from "../../api/client";
  import { about, query, slowPoll } from "../../api/query.svelte";
  import Card from "../../components/Card.svelte";
  import Empty from "../../components/Empty.svelte";
  import Facts from "../../components/Facts.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Notice from "../../components/Notice.svelte";
  import Time from "../../components/Time.svelte";
  import { plural } from "../../text/format";

  const status = query(() => api.GET("/v1/backup"), { on: about("cluster"), every: slowPoll });
</script>

<Card title="Destination of backups">
  <Loaded query={status}>
    {#snippet children({ destination })}
      {#if destination}
        {const { location, endpoint, backed_up_at, recovery_keys, generation, failure, on_server } = $derived(destination)}
        {const others = $derived(destination.other_generations)}
        {#if failure || on_server}
          <div class="padded stack tight notices">
            {#if failure}<Notice tone="bad" text="Copying to the destination fails: {failure}" />{/if}
            {#if on_server}
              <Notice
                text="The destination is on the same disk as a server's data, and would be lost with it."
                hint="Name a bucket or a directory on another machine with `swell backup destination set`."
              />
            {/if}
          </div>
        {/if}
        <Facts>
          <dt>Location</dt>
          <dd><code>{location}</code>{endpoint ? ` at ${endpoint}` : ""}</dd>
          <dt>Newest backup</dt>
          <dd>
            {#if backed_up_at}<Time at={backed_up_at} />{:else}None yet{/if}
          </dd>
          <dt>Opens with</dt>
          <dd>{plural(recovery_keys, "recovery key")}</dd>
          <dt>Generation</dt>
          <dd>{generation}{others.length > 0 ? `, beside ${plural(others.length, "other generation")}` : ""}</dd>
        </Facts>
      {:else}
        <Empty
          icon={DatabaseBackup}
          title="No destination yet"
          text="Snapshots are only on the cluster's own machines. If those are lost, so are the data and the cluster's settings."
          command="swell backup destination set LOCATION --to KEY.pub"
        />
      {/if}
    {/snippet}
  </Loaded>
</Card>

<style>
  .notices {
    padding-bottom: 0;
  }
</style>
