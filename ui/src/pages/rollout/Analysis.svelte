<!-- Compares the new release with the old one in charts, for each bake of a rollout. -->
<script lang="ts">
  import { api } from "../../api/client";
  import { about, fastPoll, query } from "../../api/query.svelte";
  import type { Rollout, Round } from "../../api/types";
  import Card from "../../components/Card.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Notice from "../../components/Notice.svelte";
  import Segments from "../../components/Segments.svelte";
  import Status from "../../components/Status.svelte";
  import { errorShare, latency, number, percent, words } from "../../text/format";
  import Chart from "./Chart.svelte";
  import Routes from "./Routes.svelte";

  let { rollout }: { rollout: Rollout } = $props();

  const id = $derived(rollout.id);
  const analysis = query(() => api.GET("/v1/rollouts/{id}/analysis", { params: { path: { id } } }), {
    on: (event) => about(`rollout/${id}`)(event),
    every: () => !rollout.ended && !rollout.paused && fastPoll,
  });

  const rounds = $derived(analysis.data?.rounds.filter(({ points }) => points.length > 0) ?? []);
  let chosen = $state<number>();
  const place = $derived(Math.min(chosen ?? Infinity, rounds.length - 1));
  const round = $derived(rounds[place] as Round | undefined);
  const expected = $derived(
    !rollout.ended && rollout.waves.some(({ steps }) => steps.some(({ checks }) => checks.includes("analysis"))),
  );

  function nameOf({ wave, share, service, region }: Round) {
    const several = rounds.some((other) => other.service !== service);
    return [`Wave ${wave} at ${percent(share)}`, several && service, region].filter(Boolean).join(" · ");
  }

  const choose = (value: number) => (chosen = value === rounds.length - 1 ? undefined : value);
</script>

{#if rollout.not_judged}<Notice tone="idle" text={rollout.not_judged} />{/if}
{#if round || analysis.problem || (expected && !rollout.not_judged)}
  {const last = $derived(round?.points.at(-1))}
  <Card title="New against old" note={last && `${number(last.new.requests)} requests against ${number(last.old.requests)}`}>
    {#snippet tools()}
      {#if round}
        <Status
          state={round.verdict ?? "running"}
          label={round.finding === "fine" && !round.verdict ? "Fine so far" : words(round.finding)}
          form="pill"
        />
        {#if rounds.length > 4}
          <select aria-label="Bake" value={place} onchange={({ currentTarget }) => choose(Number(currentTarget.value))}>
            {#each rounds as one, index (index)}<option value={index}>{nameOf(one)}</option>{/each}
          </select>
        {:else if rounds.length > 1}
          <Segments label="Bake" options={rounds.map((one, index) => [index, nameOf(one)])} value={place} onchange={choose} />
        {/if}
      {/if}
    {/snippet}
    <Loaded query={analysis}>
      {#if round && last}
        {const { points } = $derived(round)}
        {const times = $derived(points.map(({ watched_ms }) => watched_ms))}
        <div class="charts">
          <Chart
            title="Error rate"
            {times}
            format={percent}
            least={1}
            lead={{ name: last.new.release, values: points.map((point) => errorShare(point.new)) }}
            other={{ name: last.old.release, values: points.map((point) => errorShare(point.old)) }}
            limit={{ name: "Limit", values: points.map((point) => point.error_limit ?? null) }}
          />
          <Chart
            title="Latency, p99"
            {times}
            format={latency}
            least={10}
            emptyText="Latency is measured after the warm-up."
            lead={{ name: last.new.release, values: points.map((point) => point.new.p99_ms ?? null) }}
            other={{ name: last.old.release, values: points.map((point) => point.old.p99_ms ?? null) }}
            limit={{ name: "Limit", values: points.map((point) => point.p99_limit_ms ?? null) }}
          />
          <Chart
            title="Evidence of harm"
            {times}
            format={percent}
            least={100}
            lead={{ name: "Evidence", values: points.map((point) => point.evidence) }}
            limit={{ name: "Rolls back at", values: points.map(() => 100) }}
          />
        </div>
      {:else}
        <p class="padded muted">The charts begin with the first requests that the new release gets in a bake.</p>
      {/if}
    </Loaded>
  </Card>
  {#if round}<Routes {round} name={nameOf(round)} />{/if}
{/if}

<style>
  .charts {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(100%, 300px), 1fr));
    overflow: clip;
  }
</style>
