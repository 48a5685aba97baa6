<!-- Shows one pipeline in one environment: its health, traffic, instances, tasks, flags, logs and earlier releases. -->
<script lang="ts">
  import { Rocket } from "lucide";
  import ActionButton from "../../actions/ActionButton.svelte";
  import { endMaintenance } from "../../actions/domains";
  import { hold, liftHold } from "../../actions/protection";
  import { deploy, deployDetached, restart, rollBack } from "../../actions/rollouts";
  import WatchNotice from "../../actions/WatchNotice.svelte";
  import { api } from "../../api/client";
  import { affecting, query, slowPoll } from "../../api/query.svelte";
  import type { Deployment } from "../../api/types";
  import Accessories from "../../components/Accessories.svelte";
  import Card from "../../components/Card.svelte";
  import Domains from "../../components/Domains.svelte";
  import Empty from "../../components/Empty.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Notice from "../../components/Notice.svelte";
  import Page from "../../components/Page.svelte";
  import ReleaseCommit from "../../components/ReleaseCommit.svelte";
  import { lookOf } from "../../components/states";
  import Stats from "../../components/Stats.svelte";
  import { instancesOf } from "../../components/instances";
  import Status from "../../components/Status.svelte";
  import TargetFailure from "../../components/TargetFailure.svelte";
  import TargetNames from "../../components/TargetNames.svelte";
  import TrafficSplit from "../../components/TrafficSplit.svelte";
  import { to } from "../../shell/router.svelte";
  import {
    errorShare,
    fullTime,
    latency,
    number,
    orDash,
    ownerOf,
    percent,
    plural,
    timeOfDay,
    unusualNote,
    who,
  } from "../../text/format";
  import Addresses from "./Addresses.svelte";
  import Data from "./Data.svelte";
  import Flags from "./Flags.svelte";
  import History from "./History.svelte";
  import Instances from "./Instances.svelte";
  import Metrics from "./Metrics.svelte";
  import ServiceLogs from "./ServiceLogs.svelte";
  import Services from "./Services.svelte";
  import Tasks from "./Tasks.svelte";

  let { pipeline, environment }: { pipeline: string; environment: string } = $props();

  const owner = $derived(ownerOf(pipeline));
  const isAccessory = $derived(owner !== pipeline);
  const all = query(() => api.GET("/v1/deployments", { params: { query: { pipeline, limit: 500 } } }), {
    on: (event) => affecting(pipeline, event),
    every: slowPoll,
  });
  const deployment = $derived(all.data?.items.find((one) => one.environment === environment));
  // Without a deployment, the pipeline or the environment may not exist at all.
  const absent = $derived(all.data !== undefined && !deployment);
  const pipelineFound = query(() =>
    absent ? api.GET("/v1/pipelines/{name}", { params: { path: { name: owner } } }) : undefined,
  );
  const environmentFound = query(() =>
    absent ? api.GET("/v1/environments/{name}", { params: { path: { name: environment } } }) : undefined,
  );

  function statsOf({ stable, detached, former, health, traffic }: Deployment) {
    const lastMinute = traffic ? "in the last minute" : "No gateway has reported any";
    const instances = [
      {
        name: "Release",
        value: stable ?? (detached?.running.join(", ") || "None"),
        note: former && former !== stable ? `A rollback returns to ${former}` : undefined,
      },
      {
        name: "Serving instances",
        value: `${number(instancesOf(health).serving)} of ${number(instancesOf(health).wanted)}`,
        note: plural(health.restarts, "restart"),
      },
    ];
    if (isAccessory) return instances;
    return [
      ...instances,
      { name: "Requests", value: orDash(traffic?.requests, number), note: lastMinute },
      {
        name: "Error rate",
        value: orDash(traffic && errorShare(traffic), percent),
        note: traffic ? `${plural(traffic.errors, "error")}${unusualNote(traffic)}, without former releases` : undefined,
      },
      { name: "Latency, p99", value: orDash(traffic?.p99_ms, latency) },
    ];
  }
</script>

<Page
  title="{pipeline} in {environment}"
  trail={[
    ["Overview", "/"],
    [owner, to.pipeline(owner)],
  ]}
  here={environment}
>
  {#snippet status()}
    {#if deployment}<Status state={deployment.health.state} form="pill" />{/if}
  {/snippet}
  {#snippet subtitle()}
    {#if deployment?.stable}<ReleaseCommit release={deployment.stable} />{/if}
  {/snippet}
  {#snippet actions()}
    {#if deployment}
      {const broken = $derived(deployment.health.blames_release && deployment.former != null)}
      {#if !deployment.hold && !isAccessory}<ActionButton action={hold(pipeline, environment)} />{/if}
      {#if deployment.stable}<ActionButton action={restart(pipeline, environment)} />{/if}
      {#if deployment.former}<ActionButton action={rollBack(pipeline, environment)} primary={broken} />{/if}
      {#if !isAccessory}<ActionButton
          action={(deployment.detached ? deployDetached : deploy)(pipeline, environment)}
          primary={!broken}
        />{/if}
    {/if}
  {/snippet}

  <Loaded query={all}>
    {#if deployment}
      {const { health, split, rollout, next } = $derived(deployment)}
      {#if health.state !== "healthy"}<Notice
          tone={lookOf(health.state).tone}
          text={health.summary}
          hint={health.hint}
          remedies={health.remedies}
        />{/if}
      {#each health.warnings ?? [] as warning (warning.summary)}
        <Notice text={warning.summary} hint={warning.hint} remedies={warning.remedies} />
      {/each}
      <WatchNotice of={deployment} />
      {#if deployment.flag_warning}<Notice text={deployment.flag_warning.summary} hint={deployment.flag_warning.hint} />{/if}
      {#if deployment.detached}
        <Notice
          text="Detached since a restore: {deployment.detached.summary}"
          hint={health.state === "healthy" || !health.hint ? deployment.detached.hint : null}
        />
      {/if}
      {#if deployment.maintenance}
        {const { by, at, message } = $derived(deployment.maintenance)}
        <Notice text="Users get the maintenance page." hint="Set by {who(by)} on {fullTime(at)}: {message}">
          <ActionButton action={endMaintenance(pipeline, environment)} small />
        </Notice>
      {/if}
      {#if deployment.hold}
        {const { by, at, why } = $derived(deployment.hold)}
        <Notice text="Automatic deploys are on hold." hint="Set by {who(by)} on {fullTime(at)}{why ? `: ${why}` : ''}">
          <ActionButton action={liftHold(pipeline, environment)} small />
        </Notice>
      {/if}
      {#if deployment.queued_secrets?.length}
        <Notice tone="idle" text="The rotation of {deployment.queued_secrets.join(', ')} waits for the open rollouts to end." />
      {/if}
      {#if next && !rollout}
        <Notice tone="idle" text="Rollout {next} is waiting to start.">
          <a class="link" href={to.rollout(next)}>Open the rollout</a>
        </Notice>
      {/if}
      {#if rollout}
        <Notice tone="busy" text="Rollout {rollout} is in progress.{next ? ` Rollout ${next} waits for it.` : ''}">
          <a class="link" href={to.rollout(rollout)}>Open the rollout</a>
        </Notice>
      {/if}
      {#if deployment.restart?.state === "restarting" || deployment.restart?.state === "failed"}
        <Notice tone={lookOf(deployment.restart.state).tone} text="Restart: {deployment.restart.summary}" />
      {/if}
      <Stats stats={statsOf(deployment)} />
      {#if !isAccessory}<Addresses {pipeline} {environment} />{/if}
      {#if health.services.length > 0}<Services {pipeline} {environment} services={health.services} />{/if}
      <Metrics {pipeline} {environment} />
      <Accessories {pipeline} {environment} />
      <Data {deployment} />
      {#if health.failure}
        <Card title="Unhealthy targets">
          <div class="padded stack tight">
            <TargetNames targets={health.unhealthy} /><TargetFailure failure={health.failure} />
          </div>
        </Card>
      {/if}
      <div class="tiles">
        {#if !isAccessory}<Instances {pipeline} {environment} stable={deployment.stable} />{/if}
        <div class="stack">
          {#if split}
            <Card
              title="Traffic"
              note={split.warm_until ? `${split.old_release} stays warm until ${timeOfDay(split.warm_until)}` : undefined}
            >
              <div class="padded"><TrafficSplit {split} /></div>
            </Card>
          {/if}
          <History {deployment} />
        </div>
      </div>
      <div class="tiles">
        <Tasks {pipeline} {environment} />
        {#if !isAccessory}<Flags {pipeline} {environment} />{/if}
      </div>
      {#if !isAccessory}<Domains {pipeline} {environment} />{/if}
      {#if health.total > 0}<ServiceLogs {pipeline} {environment} />{/if}
    {:else}
      <div class="surface">
        <Loaded query={pipelineFound}>
          <Loaded query={environmentFound}>
            <Empty
              icon={Rocket}
              title="{pipeline} does not run in {environment}"
              command="swell {isAccessory ? 'accessory apply' : 'deploy'} {pipeline} --env {environment}"
            />
          </Loaded>
        </Loaded>
      </div>
    {/if}
  </Loaded>
</Page>

<style>
  .tiles {
    grid-template-columns: repeat(auto-fit, minmax(min(100%, 440px), 1fr));
    align-items: start;
  }
</style>
