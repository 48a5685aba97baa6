<!-- Lists targets by name, a page at a time, with filters. -->
<script lang="ts">
  import { SearchX } from "lucide";
  import { api } from "../../api/client";
  import { Paging } from "../../api/paging.svelte";
  import { about, query, slowPoll } from "../../api/query.svelte";
  import Card from "../../components/Card.svelte";
  import Empty from "../../components/Empty.svelte";
  import Labels from "../../components/Labels.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Pager from "../../components/Pager.svelte";
  import SearchField from "../../components/SearchField.svelte";
  import Status from "../../components/Status.svelte";
  import Table from "../../components/Table.svelte";
  import { router, to } from "../../shell/router.svelte";

  let { regions }: { regions: string[] } = $props();

  const mostReleases = 5;
  const search = $derived(router.param("search"));
  const region = $derived(router.param("region"));
  const environment = $derived(router.param("environment"));
  const away = $derived(router.param("away") !== "");
  const filter = $derived({
    prefix: search.trim().toLowerCase() || undefined,
    region: region || undefined,
    environment: environment || undefined,
    connected: away ? false : undefined,
  });
  const paging = new Paging(() => filter);
  const targets = query(() => api.GET("/v1/targets", { params: { query: { ...filter, limit: 25, cursor: paging.cursor } } }), {
    on: about("target/", "rollout/"),
    every: slowPoll,
  });
  const environments = query(() => api.GET("/v1/environments", { params: { query: { limit: 200 } } }));
</script>

{#snippet choice(label: string, parameter: string, all: string, options: string[])}
  <select
    aria-label={label}
    value={router.param(parameter)}
    onchange={(event) => router.setParams({ [parameter]: event.currentTarget.value })}
  >
    <option value="">{all}</option>
    {#each options as option}<option>{option}</option>{/each}
  </select>
{/snippet}

<Card title="Targets">
  {#snippet tools()}
    <label class="row small">
      <input type="checkbox" checked={away} onchange={() => router.setParams({ away: away ? "" : "yes" })} /> Not connected
    </label>
    {@render choice("Environment", "environment", "All environments", environments.data?.items.map(({ name }) => name) ?? [])}
    {#if regions.length > 1}{@render choice("Region", "region", "All regions", regions)}{/if}
    <SearchField label="Search targets" value={search} onsearch={(search) => router.setParams({ search })} />
  {/snippet}
  <Loaded query={targets}>
    {#snippet children({ items, next })}
      {#if items.length > 0}
        <Table label="Targets" columns={["Target", "State", "Zone", "Runs", "Labels"]}>
          {#each items as target (target.name)}
            {const running = $derived(
              target.running.toSorted((a, b) => Number(a.health === "healthy") - Number(b.health === "healthy")),
            )}
            <tr>
              <th scope="row"><a href={to.target(target.name)}>{target.name}</a></th>
              <td>
                <Status
                  state={target.state !== "connected" ? target.state : target.cordoned != null ? "cordoned" : "connected"}
                />
              </td>
              <td class="muted nowrap">{target.region} / {target.zone}</td>
              <td class="runs">
                <span class="row wrap small">
                  {#each running.slice(0, mostReleases) as { release, environment, health } (`${release}/${environment}`)}
                    {const isShared = $derived(running.some((other) => other.environment !== environment))}
                    {const name = $derived(isShared ? `${release} in ${environment}` : release)}
                    {#if health === "healthy"}<span class="tag">{name}</span>{:else}<Status
                        state={health}
                        label="{name} {health}"
                        form="pill"
                      />{/if}
                  {:else}
                    <span class="muted">Nothing</span>
                  {/each}
                  {#if running.length > mostReleases}<span class="muted">and {running.length - mostReleases} more</span>{/if}
                </span>
              </td>
              <td><Labels labels={target.labels} /></td>
            </tr>
          {/each}
        </Table>
      {:else}
        <Empty icon={SearchX} title="No target matches" text="The search finds targets by the beginning of their names." />
      {/if}
      <Pager {paging} {next} />
    {/snippet}
  </Loaded>
</Card>

<style>
  .runs {
    min-width: 280px;
  }
  .runs .tag {
    color: var(--text);
  }
  .runs .row {
    gap: 4px;
  }
</style>
