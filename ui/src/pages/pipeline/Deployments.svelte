<!-- Shows what a pipeline runs in each environment, and the commits by which neighboring environments differ. -->
<script lang="ts">
  import ActionButton from "../../actions/ActionButton.svelte";
  import { deploy, rollBack } from "../../actions/rollouts";
  import { api } from "../../api/client";
  import { affecting, query, slowPoll } from "../../api/query.svelte";
  import type { Rollout } from "../../api/types";
  import Card from "../../components/Card.svelte";
  import CommitsBetween from "../../components/CommitsBetween.svelte";
  import { inOrderOfRelease, isFrozen } from "../../components/environments";
  import Few from "../../components/Few.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import ReleaseCommit from "../../components/ReleaseCommit.svelte";
  import { placeOf, stateOf } from "../../components/states";
  import Status from "../../components/Status.svelte";
  import { to } from "../../shell/router.svelte";
  import { errorShare, numberOf, orDash, percent, unusualNote } from "../../text/format";

  let { pipeline, rollouts }: { pipeline: string; rollouts: Rollout[] } = $props();

  const overview = query(() => api.GET("/v1/overview", { params: { query: { pipeline } } }), {
    on: (event) => affecting(pipeline, event),
    every: slowPoll,
  });
  const deployments = $derived(
    inOrderOfRelease(overview.data?.environments ?? []).flatMap((listed) => {
      const deployment = overview.data?.pipelines[0]?.deployments.find(({ environment }) => environment === listed.name);
      return deployment ? { ...deployment, frozen: isFrozen(listed) } : [];
    }),
  );
  const gaps = $derived(
    deployments.slice(1, 4).flatMap(({ environment, stable, rollout, quarantined }, place) => {
      const ahead = deployments[place];
      if (!stable || !ahead.stable || numberOf(ahead.stable) <= numberOf(stable)) return [];
      const deployable = !rollout && !quarantined.some(({ release }) => release === ahead.stable);
      return { from: stable, to: ahead.stable, ahead: ahead.environment, behind: environment, deployable };
    }),
  );
</script>

<Loaded query={overview}>
  {#if deployments.length > 0}
    <div>
      <Few items={deployments} most={6} noun="environment">
        {#snippet children(shown)}
          <div class="tiles">
            {#each shown as { environment, stable, former, health, traffic, rollout, frozen, hold } (environment)}
              {const open = $derived(rollouts.find(({ id }) => id === rollout))}
              <section class="surface padded stack tight" aria-label={environment}>
                <div class="top row wrap">
                  <h2><a href={to.deployment(pipeline, environment)}>{environment}</a></h2>
                  <Status state={health.state} form="pill" />
                  {#if frozen}<Status state="frozen" form="pill" />{/if}
                  {#if hold}<Status state="paused" label="On hold" form="pill" />{/if}
                  <span class="grow"></span>
                  {#if former}<ActionButton action={rollBack(pipeline, environment)} small />{/if}
                </div>
                <p class="row wrap">
                  <a class="release" href={to.deployment(pipeline, environment)}>{stable ?? "No release yet"}</a>
                  {#if open}
                    <a class="row" href={to.rollout(open.id)}>
                      <Status state={stateOf(open)} label="{open.release}: {placeOf(open)}" />
                    </a>
                  {/if}
                </p>
                {#if stable}<ReleaseCommit release={stable} />{/if}
                <p class="muted small clamp">
                  {health.summary}{traffic?.requests
                    ? ` · ${orDash(errorShare(traffic), percent)} errors${unusualNote(traffic)} in the last minute`
                    : ""}
                </p>
              </section>
            {/each}
          </div>
        {/snippet}
      </Few>
    </div>
  {/if}
  {#each gaps as gap (gap.behind)}
    <Card title="In {gap.ahead}, but not in {gap.behind}">
      {#snippet tools()}
        {#if gap.deployable}<ActionButton action={deploy(pipeline, gap.behind, gap.to)} small />{/if}
      {/snippet}
      <CommitsBetween from={gap.from} to={gap.to} />
    </Card>
  {/each}
</Loaded>

<style>
  .top {
    min-height: 28px;
  }
  .release {
    margin-right: 6px;
    font-size: 19px;
    font-weight: 600;
    letter-spacing: -0.02em;
  }
</style>
