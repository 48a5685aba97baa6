<!-- Lists the targets of an environment with the release of one pipeline that each runs. -->
<script lang="ts">
  import { api } from "../../api/client";
  import { Paging } from "../../api/paging.svelte";
  import { affecting, query, slowPoll } from "../../api/query.svelte";
  import Card from "../../components/Card.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Pager from "../../components/Pager.svelte";
  import Status from "../../components/Status.svelte";
  import Table from "../../components/Table.svelte";
  import { router, to } from "../../shell/router.svelte";
  import { numberOf, pipelineOf, plural } from "../../text/format";

  let { pipeline, environment, stable }: { pipeline: string; environment: string; stable?: string | null } = $props();

  const paging = new Paging();
  const targets = query(() => api.GET("/v1/targets", { params: { query: { environment, limit: 10, cursor: paging.cursor } } }), {
    on: (event) => affecting(pipeline, event),
    every: slowPoll,
  });
</script>

<Card title="Instances">
  {#snippet tools()}<a class="link small" href="/ui/fleet?pipeline={pipeline}">Show on the map</a>{/snippet}
  <Loaded query={targets}>
    {#snippet children({ items, next })}
      <Table label="Instances" columns={["Target", "Release", "Health", "Actions"]}>
        {#each items as { name, running, cordoned } (name)}
          {const instance = $derived(running.find(({ release }) => pipelineOf(release) === pipeline))}
          <tr>
            <th scope="row"><a href={to.target(name)}>{name}</a></th>
            <td class="nowrap">
              {instance && !instance.idle ? instance.release : "–"}
              {#if instance && !instance.idle && stable && numberOf(instance.release) > numberOf(stable)}<span class="new tag">
                  new
                </span>{/if}
            </td>
            <td>
              <span class="row wrap">
                <Status state={instance && !instance.idle ? instance.health : "not-running"} />
                {#if cordoned != null}<Status state="cordoned" />{/if}
                {#if instance?.restarts}<span class="muted small">{plural(instance.restarts, "restart")}</span>{/if}
              </span>
            </td>
            <td class="end">
              {#if instance}<button
                  class="link small"
                  aria-label="Logs of {name}"
                  onclick={() => router.setParams({ target: name })}
                >
                  Logs
                </button>{/if}
            </td>
          </tr>
        {:else}
          <tr><td class="muted" colspan="4">No target belongs to {environment}.</td></tr>
        {/each}
      </Table>
      <Pager {paging} {next} />
    {/snippet}
  </Loaded>
</Card>

<style>
  th,
  td {
    padding-block: 7px;
  }
  .new {
    color: var(--accent);
    font-weight: 560;
  }
</style>
