<!-- Lists which release of each pipeline ran in each environment at a given time. -->
<script lang="ts">
  import { History } from "lucide";
  import { api } from "../../api/client";
  import { Paging } from "../../api/paging.svelte";
  import { query } from "../../api/query.svelte";
  import Card from "../../components/Card.svelte";
  import Empty from "../../components/Empty.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Pager from "../../components/Pager.svelte";
  import Status from "../../components/Status.svelte";
  import Table from "../../components/Table.svelte";
  import { to } from "../../shell/router.svelte";
  import { fullTime } from "../../text/format";
  import { nameParam, timeParam } from "./filters";
  import NameField from "./NameField.svelte";
  import RecentTimes from "./RecentTimes.svelte";
  import TimeField from "./TimeField.svelte";

  const filter = $derived({ at: timeParam("at") ?? Date.now(), pipeline: nameParam("pipeline") });
  const paging = new Paging(() => filter);
  const placements = query(() => api.GET("/v1/placements", { params: { query: { ...filter, cursor: paging.cursor } } }));
</script>

<div class="row wrap">
  <NameField label="Pipeline" parameter="pipeline" />
  <TimeField label="At" parameter="at" required />
  <RecentTimes parameter="at" />
</div>

<Card title="What ran where" note={fullTime(filter.at)}>
  {#snippet tools()}<a class="link small" href="/ui/activity?since={filter.at}">What changed since</a>{/snippet}
  <Loaded query={placements}>
    {#snippet children({ items, next })}
      {#if items.length > 0}
        <Table label="What ran where" columns={["Pipeline", "Environment", "Release", "Rollout"]}>
          {#each items as { pipeline, environment, release, rollout, changing, summary } (`${pipeline}/${environment}`)}
            <tr>
              <th scope="row"><a href={to.pipeline(pipeline)}>{pipeline}</a></th>
              <td><a href={to.deployment(pipeline, environment)}>{environment}</a></td>
              <td>
                {#if changing}<Status state="rolling-out" label={summary} />{:else}{release ?? summary}{/if}
              </td>
              <td>
                {#if rollout}<a class="link" href={to.rollout(rollout)}>{rollout}</a>{/if}
              </td>
            </tr>
          {/each}
        </Table>
      {:else}
        <Empty icon={History} title="Nothing ran at this time" text="Choose a later time, or another pipeline." />
      {/if}
      <Pager {paging} {next} />
    {/snippet}
  </Loaded>
</Card>
