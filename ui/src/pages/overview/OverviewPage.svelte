<!-- Answers at a glance what needs a person, what is in progress, and what runs where. -->
<script lang="ts">
  import { CircleCheck, SearchX } from "lucide";
  import { api } from "../../api/client";
  import { Paging } from "../../api/paging.svelte";
  import { about, fastPoll, query, slowPoll } from "../../api/query.svelte";
  import Empty from "../../components/Empty.svelte";
  import Few from "../../components/Few.svelte";
  import Icon from "../../components/Icon.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Page from "../../components/Page.svelte";
  import Pager from "../../components/Pager.svelte";
  import SearchField from "../../components/SearchField.svelte";
  import { router } from "../../shell/router.svelte";
  import { number, plural } from "../../text/format";
  import BuildsInProgress from "./BuildsInProgress.svelte";
  import ConditionRow from "./ConditionRow.svelte";
  import FirstSteps from "./FirstSteps.svelte";
  import PipelineGrid from "./PipelineGrid.svelte";
  import RolloutCard from "./RolloutCard.svelte";
  import Section from "./Section.svelte";

  const search = $derived(router.param("search"));
  const paging = new Paging(() => search);
  const overview = query(
    () =>
      api.GET("/v1/overview", { params: { query: { search: search.trim().toLowerCase() || undefined, cursor: paging.cursor } } }),
    {
      on: about("build/", "rollout/", "task/", "release/", "pipeline/", "environment/", "target/", "gateway/", "team/"),
      every: ({ rollouts }) => (rollouts.some(({ gate, paused }) => gate && !paused) ? fastPoll : slowPoll),
    },
  );
  const unused = $derived(
    !search && !overview.pending && overview.data?.pipelines.every((one) => !one.last_build && one.deployments.length === 0),
  );
</script>

<Page title="Overview">
  {#snippet status()}
    {#if overview.data?.targets}<a class="fleet muted" href="/ui/fleet">
        {number(overview.data.targets_connected)} of {plural(overview.data.targets, "target")} connected
      </a>{/if}
  {/snippet}
  {#snippet actions()}
    <SearchField label="Search pipelines" value={search} onsearch={(search) => router.setParams({ search })} />
  {/snippet}
  <Loaded query={overview}>
    {#snippet children(data)}
      {#if data.conditions.length > 0}
        <Section title="Needs attention" count={data.condition_count}>
          <div class="surface">
            <Few items={data.conditions} most={4} total={data.condition_count} noun="item">
              {#snippet children(items)}
                <ul class="rows">
                  {#each items as item, place (place)}
                    <ConditionRow {item} overview={data} />
                  {/each}
                </ul>
              {/snippet}
            </Few>
          </div>
        </Section>
      {/if}
      {#if unused && paging.number === 1 && !data.next}
        <FirstSteps overview={data} />
      {:else if data.conditions.length === 0 && !search && !overview.pending}
        <p class="calm surface row" data-tone="good">
          <span class="row toned"><Icon icon={CircleCheck} /></span><strong>Nothing needs your attention.</strong>
        </p>
      {/if}

      {#if data.rollouts.length + data.builds.length > 0}
        <Section title="In progress" count={data.rollout_count + data.build_count}>
          <Few items={data.rollouts} most={5} total={data.rollout_count} noun="rollout">
            {#snippet children(rollouts)}
              <div class="progress">
                {#each rollouts as rollout (rollout.id)}<RolloutCard {rollout} />{/each}
                {#if data.builds.length > 0}<BuildsInProgress builds={data.builds} total={data.build_count} />{/if}
              </div>
            {/snippet}
          </Few>
        </Section>
      {/if}

      {#if data.pipelines.length > 0 || !unused}
        <Section title="Pipelines" count={data.pipeline_count}>
          <div class="surface">
            {#if data.pipelines.length > 0}
              <PipelineGrid overview={data} />
            {:else}
              <Empty icon={SearchX} title="No pipeline has this name" text="Try a shorter part of the name." />
            {/if}
            <Pager {paging} next={data.next} />
          </div>
        </Section>
      {/if}
    {/snippet}
  </Loaded>
</Page>

<style>
  .fleet {
    margin-top: 5px;
  }
  div.surface {
    overflow: clip;
  }
  .calm {
    padding: 12px 16px;
  }
  .progress {
    display: flex;
    flex-wrap: wrap;
    gap: 16px;
  }
</style>
