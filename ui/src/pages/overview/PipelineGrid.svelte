<!-- The grid of pipelines by environments. On a phone each pipeline becomes a block. -->
<script lang="ts">
  import type { Deployment, Overview } from "../../api/types";
  import CommitLine from "../../components/CommitLine.svelte";
  import { inOrderOfRelease, isFrozen } from "../../components/environments";
  import { lookOf } from "../../components/states";
  import { instancesOf } from "../../components/instances";
  import Status from "../../components/Status.svelte";
  import Time from "../../components/Time.svelte";
  import { to } from "../../shell/router.svelte";
  import { errorShare, number, numberOf, orDash, percent, unusualNote } from "../../text/format";

  let { overview }: { overview: Overview } = $props();

  const mostColumns = 4;
  const used = $derived(
    new Set(overview.pipelines.flatMap(({ deployments }) => deployments.map(({ environment }) => environment))),
  );
  const environments = $derived(inOrderOfRelease(overview.environments.filter(({ name }) => used.has(name))).slice(-mostColumns));
  const hasOthers = $derived(used.size > environments.length);
</script>

{#snippet cell({ pipeline, environment, stable, health, traffic, rollout, quarantined, maintenance }: Deployment)}
  {const withdrawn = $derived(quarantined.find(({ release }) => stable && numberOf(release) > numberOf(stable)))}
  {const incoming = $derived(overview.rollouts.find(({ id }) => id === rollout)?.release)}
  {const tone = $derived(lookOf(health.state).tone)}
  <a class="cell" href={to.deployment(pipeline, environment)} data-tone={tone}>
    <span class="row">
      <Status state={health.state} form="icon" />
      {#if stable || !incoming}<strong class="truncate">{stable ?? "No release"}</strong>{/if}
      {#if incoming}<span class="incoming nowrap">{stable ? `→ @${incoming.split("@")[1]}` : `→ ${incoming}`}</span>{/if}
      {#if maintenance}<span class="tag">Maintenance</span>{/if}
      {#if withdrawn && !incoming}<span class="muted small nowrap">@{numberOf(withdrawn.release)} quarantined</span>{/if}
    </span>
    <span class={["detail small", { toned: tone !== "good", muted: tone === "good" }]}>
      {#if tone !== "good"}{lookOf(health.state).label} ·{/if}
      {number(instancesOf(health).serving)}/{number(instancesOf(health).wanted)} healthy
      {#if traffic?.requests}<span class="errors nowrap">{orDash(errorShare(traffic), percent)} errors</span>{/if}
      {#if traffic?.often_unusual}<span class="nowrap">{unusualNote(traffic)}</span>{/if}
    </span>
  </a>
{/snippet}

<table aria-label="Pipelines by environment">
  <thead>
    <tr>
      <th scope="col" class="name">Pipeline</th>
      <th scope="col">Last build</th>
      {#each environments as environment (environment.name)}
        <th scope="col" class="environment">
          <span class="row">
            <span class="truncate">{environment.name}</span>{#if isFrozen(environment)}<Status state="frozen" />{/if}
          </span>
        </th>
      {/each}
      {#if hasOthers}<th scope="col" class="others">Elsewhere</th>{/if}
    </tr>
  </thead>
  <tbody>
    {#each overview.pipelines as { name, team, last_build: build, deployments } (name)}
      <tr>
        <th scope="row" class="truncate">
          <a href={to.pipeline(name)}>{name}</a>
          {#if team && team !== "default"}<p class="muted small truncate">{team}</p>{/if}
        </th>
        <td class="build">
          {#if build}
            <a class="cell" href={to.build(build.id)}>
              <span class="row">
                <Status state={build.state} label={build.state === "ready-to-deploy" ? "Passed" : undefined} />
                <span class="muted small truncate">{build.id} · <Time at={build.ended_at ?? build.created_at} /></span>
              </span>
              <span class="commit small">
                <CommitLine pipeline={name} id={build.commit} claimed={build.cause === "import"} author={false} />
              </span>
            </a>
          {:else}
            <span class="muted">No build yet</span>
          {/if}
        </td>
        {#each environments as environment (environment.name)}
          {const deployment = $derived(deployments.find((one) => one.environment === environment.name))}
          <td class={{ vacant: !deployment }} data-environment={environment.name}>
            {#if deployment}{@render cell(deployment)}{:else}<span class="muted">–</span>{/if}
          </td>
        {/each}
        {#if hasOthers}
          {const count = $derived(
            deployments.filter(({ environment }) => !environments.some(({ name }) => name === environment)).length,
          )}
          <td class={{ vacant: count === 0 }}>
            {#if count > 0}<a class="link" href={to.pipeline(name)}>{count} more</a>{/if}
          </td>
        {/if}
      </tr>
    {/each}
  </tbody>
</table>

<style>
  table {
    table-layout: fixed;
  }
  .name {
    width: 14%;
  }
  .environment:nth-last-child(-n + 2):nth-child(-n + 4) {
    width: 24%;
  }
  .others {
    width: 100px;
  }
  tbody :is(th, td) {
    padding-block: 8px;
  }
  tbody th {
    font-size: 14px;
  }
  .cell {
    display: flex;
    flex-direction: column;
    margin: -6px -8px;
    padding: 5px 8px;
    border-radius: var(--radius-small);
    text-decoration: none;
  }
  .cell:hover {
    background: var(--sunken);
  }
  .cell[data-tone="bad"] {
    background: var(--wash);
  }
  .cell .commit :global(bdi) {
    color: inherit;
  }
  .detail {
    padding-left: 23px;
  }
  .errors::before {
    content: "· ";
  }
  .incoming {
    color: var(--accent);
    font-weight: 580;
  }
  @media (max-width: 700px) {
    thead,
    .vacant {
      display: none;
    }
    table,
    tbody {
      display: block;
    }
    tr {
      display: grid;
      grid-template-columns: 1fr 1fr;
      gap: 10px 12px;
      padding: 14px 16px;
    }
    tr:first-child {
      border-top: 0;
    }
    tbody :is(th, td) {
      padding: 0;
    }
    th,
    .build {
      grid-column: 1 / -1;
    }
    .errors {
      display: block;
    }
    .errors::before {
      content: none;
    }
    [data-environment]::before {
      display: block;
      margin-bottom: 2px;
      color: var(--muted);
      font-size: 12px;
      content: attr(data-environment);
    }
  }
</style>
