<!-- Shows one rollout: where it stands, what it waits for, and whether the new release is any good. -->
<script lang="ts">
  import ActionButton from "../../actions/ActionButton.svelte";
  import { clearQuarantine } from "../../actions/administration";
  import RolloutActions from "../../actions/RolloutActions.svelte";
  import { rollBack } from "../../actions/rollouts";
  import WatchNotice from "../../actions/WatchNotice.svelte";
  import { api } from "../../api/client";
  import { affecting, fastPoll, query, slowPoll, type Query } from "../../api/query.svelte";
  import type { Why } from "../../api/types";
  import AddressList from "../../components/AddressList.svelte";
  import Card from "../../components/Card.svelte";
  import CommitsBetween from "../../components/CommitsBetween.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Notice from "../../components/Notice.svelte";
  import Page from "../../components/Page.svelte";
  import RehearsalFindings from "../../components/RehearsalFindings.svelte";
  import ReleaseCommit from "../../components/ReleaseCommit.svelte";
  import { stateOf } from "../../components/states";
  import Status from "../../components/Status.svelte";
  import TaskRuns from "../../components/TaskRuns.svelte";
  import { to } from "../../shell/router.svelte";
  import { numberOf } from "../../text/format";
  import Analysis from "./Analysis.svelte";
  import Approvals from "./Approvals.svelte";
  import Details from "./Details.svelte";
  import NewErrors from "./NewErrors.svelte";
  import Progress from "./Progress.svelte";
  import Spread from "./Spread.svelte";
  import Stragglers from "./Stragglers.svelte";
  import Timeline from "./Timeline.svelte";
  import Verdicts from "./Verdicts.svelte";

  let { id }: { id: string } = $props();

  const why: Query<Why> = query(() => api.GET("/v1/why/{id}", { params: { path: { id } } }), {
    on: (event) => event.subject === `rollout/${id}` || affecting(why.data?.rollout?.pipeline ?? "", event),
    every: ({ rollout }) => (rollout?.ended || rollout?.paused ? slowPoll : fastPoll),
  });
  const rollout = $derived(why.data?.rollout);
</script>

<Page
  title={rollout ? `${rollout.release} to ${rollout.environment}` : `Rollout ${id}`}
  trail={rollout
    ? [
        ["Overview", "/"],
        [rollout.pipeline, to.pipeline(rollout.pipeline)],
        [rollout.environment, to.deployment(rollout.pipeline, rollout.environment)],
      ]
    : [["Overview", "/"]]}
  here="Rollout {id}"
>
  {#snippet status()}
    {#if rollout}<Status state={stateOf(rollout)} form="pill" />{/if}
    {#if rollout?.purpose === "rollback"}<span class="tag">Rollback</span>{/if}
    {#if rollout?.quarantined}<Status state="quarantined" form="pill" tone="idle" />{/if}
  {/snippet}
  {#snippet subtitle()}
    {#if rollout}<ReleaseCommit release={rollout.release} />{/if}
  {/snippet}
  {#snippet actions()}
    {#if rollout}
      <RolloutActions {rollout} />
      {#if rollout.quarantined}<ActionButton action={clearQuarantine(rollout.environment, rollout.release)} />{/if}
      {#if rollout.stable && ((rollout.health && rollout.purpose === "deploy") || rollout.state === "failed")}
        <ActionButton action={rollBack(rollout.pipeline, rollout.environment)} />
      {/if}
    {/if}
  {/snippet}

  <Loaded query={why}>
    {#snippet children(explained)}
      {#if rollout}
        {#if rollout.health?.state === "degraded" || rollout.health?.state === "down"}
          <Notice
            tone="bad"
            text="{rollout.environment} is {rollout.health.state} now: {rollout.health.summary}"
            hint={rollout.health.hint}
          />
        {/if}
        {#if rollout.ended}<WatchNotice of={rollout} />{/if}
        <Progress
          {rollout}
          summary={explained.summary}
          hint={rollout.ended && explained.hint === rollout.watch?.hint ? null : explained.hint}
        />
        {#if rollout.unreached}
          {const { count, names } = $derived(rollout.unreached)}
          {const more = $derived(count > names.length ? ` and ${count - names.length} more` : "")}
          <Notice text="Not reached when it ended: {names.join(', ')}{more}" />
        {/if}
        {#each rollout.warnings ?? [] as { summary }, place (place)}<Notice text={summary} />{/each}
        {#if rollout.has_new_errors}<NewErrors {id} release={rollout.release} old={rollout.stable} />{/if}
        <Analysis {rollout} />
        <div class="columns">
          <div class="stack">
            {#if rollout.rehearsal}
              <Card title="Rehearsal" note="The migration, on a copy of the data">
                <RehearsalFindings rehearsal={rollout.rehearsal} />
              </Card>
            {/if}
            {#if rollout.tasks?.length}<Card title="Tasks"><TaskRuns tasks={rollout.tasks.toReversed()} withOutput /></Card>{/if}
            <Stragglers {rollout} />
            {#if rollout.verdicts.length > 0}<Verdicts verdicts={rollout.verdicts} />{/if}
            <Timeline events={explained.events} />
          </div>
          <div class="stack">
            {#if rollout.addresses?.services.length}
              <Card title="Addresses"><AddressList services={rollout.addresses.services} /></Card>
            {/if}
            <Approvals {rollout} />
            {#if rollout.stable && rollout.stable !== rollout.release}
              {const backward = $derived(numberOf(rollout.release) < numberOf(rollout.stable))}
              <Card title={backward ? "Commits taken back" : "Commits"} note={backward ? undefined : `since ${rollout.stable}`}>
                <CommitsBetween
                  from={backward ? rollout.release : rollout.stable}
                  to={backward ? rollout.stable : rollout.release}
                />
              </Card>
            {/if}
            <Details {rollout} />
            <Spread {rollout} />
          </div>
        </div>
      {/if}
    {/snippet}
  </Loaded>
</Page>
