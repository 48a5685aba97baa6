<!-- Shows one target: where it is, and its last report about each pipeline. -->
<script lang="ts">
  import { Box } from "lucide";
  import ActionButton from "../../actions/ActionButton.svelte";
  import { cordon, uncordon } from "../../actions/administration";
  import { drain, relabel } from "../../actions/instances";
  import { api } from "../../api/client";
  import { about, query, slowPoll } from "../../api/query.svelte";
  import Card from "../../components/Card.svelte";
  import Empty from "../../components/Empty.svelte";
  import Facts from "../../components/Facts.svelte";
  import Few from "../../components/Few.svelte";
  import Labels from "../../components/Labels.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Notice from "../../components/Notice.svelte";
  import Page from "../../components/Page.svelte";
  import Status from "../../components/Status.svelte";
  import TargetFailure from "../../components/TargetFailure.svelte";
  import Time from "../../components/Time.svelte";
  import { to } from "../../shell/router.svelte";
  import { fullTime, plural } from "../../text/format";

  let { name }: { name: string } = $props();

  const found = query(() => api.GET("/v1/targets/{name}", { params: { path: { name } } }), {
    on: (event) => about(`target/${name}`, "rollout/", "environment/")(event),
    every: slowPoll,
  });
  const target = $derived(found.data);
</script>

<Page title={name} trail={[["Fleet", "/ui/fleet"]]}>
  {#snippet status()}
    {#if target}<Status state={target.state} form="pill" />{/if}
    {#if target?.cordoned != null}<Status state="cordoned" form="pill" />{/if}
    {#if target?.drained}<Status state="drained" form="pill" />{/if}
  {/snippet}
  {#snippet actions()}
    {#if target}<ActionButton action={relabel(name)} />{/if}
    {#if target && !target.drained}<ActionButton action={drain(name)} />{/if}
    {#if target}<ActionButton action={target.cordoned != null || target.drained ? uncordon(name) : cordon(name)} />{/if}
  {/snippet}

  <Loaded query={found}>
    {#snippet children(target)}
      {const tone = $derived(target.state === "connected" ? undefined : "idle")}
      {#if target.state !== "connected"}
        <Notice
          tone="bad"
          text={target.lost_at
            ? `${name} was declared lost on ${fullTime(target.lost_at)}.`
            : `The agent of ${name} is not connected.`}
          hint={`Run \`systemctl status swell-agent\` on ${target.address}. The reports below may no longer hold.`}
        />
      {/if}
      {#if target.cordoned != null}<Notice text="{name} is excluded from rollouts and traffic." hint={target.cordoned} />{/if}
      <div class="columns">
        <Card title="Instances">
          {#if target.observations.length === 0}
            <Empty icon={Box} title="Nothing runs here" text="A target runs the releases of the environments that select it." />
          {:else}
            <Few items={target.observations} most={20} noun="deployment">
              {#snippet children(observations)}
                <ul class="rows">
                  {#each observations as { pipeline, environment, release, progress, instances, failure, at } (`${pipeline}/${environment}`)}
                    <li class="stack tight">
                      <div class="report">
                        <div>
                          <h3>
                            <a href={to.pipeline(pipeline)}>{release ?? pipeline}</a> <span class="muted">in {environment}</span>
                          </h3>
                          <Status state={progress} tone={progress === "failed" ? "bad" : tone} />
                        </div>
                        <div class="stack tight">
                          {#each instances as instance, place (place)}
                            <div class="instance small">
                              <Status state={instance.state} {tone} />
                              <span>{instance.service} <span class="muted">of {instance.release}</span></span>
                              <span class="muted">
                                {Object.entries(instance.ports)
                                  .map(([port, number]) => `${port} ${number}`)
                                  .join(", ")}
                              </span>
                              <span class="muted">{instance.restarts > 0 ? plural(instance.restarts, "restart") : ""}</span>
                            </div>
                          {/each}
                        </div>
                        <span class="muted small nowrap"><Time {at} /></span>
                      </div>
                      {#if failure}<TargetFailure {failure} />{/if}
                    </li>
                  {/each}
                </ul>
              {/snippet}
            </Few>
          {/if}
        </Card>
        <Card title="Details">
          <Facts>
            <dt>Region</dt>
            <dd>{target.region}</dd>
            <dt>Zone</dt>
            <dd>{target.zone}</dd>
            <dt>Address</dt>
            <dd class="figures">{target.address}</dd>
            <dt>Labels</dt>
            <dd><Labels labels={target.labels} /></dd>
            <dt>Agent</dt>
            <dd>{target.agent_version}{target.awaits_upgrade ? ", awaits upgrade" : ""}</dd>
            <dt>Joined</dt>
            <dd><Time at={target.joined_at} /></dd>
          </Facts>
        </Card>
      </div>
    {/snippet}
  </Loaded>
</Page>

<style>
  li {
    padding-block: 12px;
  }
  .report {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    gap: 8px 16px;
  }
  .report > :first-child {
    flex: 1 1 140px;
  }
  .report > :nth-child(2) {
    flex: 3 1 340px;
  }
  .instance {
    display: grid;
    grid-template-columns: 90px 2fr 1fr auto;
    gap: 12px;
  }
</style>
