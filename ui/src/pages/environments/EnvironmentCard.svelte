<!-- Shows one environment: its policy, its protection, its freeze, what runs there, and which releases are quarantined. -->
<script lang="ts">
  import ActionButton from "../../actions/ActionButton.svelte";
  import { clearQuarantine, freeze, unfreeze } from "../../actions/administration";
  import { api } from "../../api/client";
  import { Paging } from "../../api/paging.svelte";
  import { about, query, slowPoll } from "../../api/query.svelte";
  import type { Environment } from "../../api/types";
  import Card from "../../components/Card.svelte";
  import Few from "../../components/Few.svelte";
  import Labels from "../../components/Labels.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Pager from "../../components/Pager.svelte";
  import ReleaseCommit from "../../components/ReleaseCommit.svelte";
  import Sentence from "../../components/Sentence.svelte";
  import { instancesOf } from "../../components/instances";
  import Status from "../../components/Status.svelte";
  import Table from "../../components/Table.svelte";
  import Time from "../../components/Time.svelte";
  import { to } from "../../shell/router.svelte";
  import { duration, number, plural, who } from "../../text/format";
  import Protection from "./Protection.svelte";

  let { environment }: { environment: Environment } = $props();

  const { name, frozen } = $derived(environment);
  const paging = new Paging();
  const deployments = query(
    () =>
      api.GET("/v1/environments/{name}/deployments", { params: { path: { name }, query: { limit: 10, cursor: paging.cursor } } }),
    { on: (event) => about(`environment/${name}`, "rollout/")(event), every: slowPoll },
  );
</script>

<Card title={name}>
  {#snippet tools()}<ActionButton action={frozen ? unfreeze(name) : freeze(name)} small />{/snippet}
  {#if frozen}
    <div class="frozen row wrap" data-tone="busy">
      <Status state="frozen" />
      <p class="reason clamp">{frozen.why}</p>
      <span class="muted small">by {who(frozen.by)}, <Time at={frozen.at} /></span>
    </div>
  {/if}
  <dl class="policy">
    <div>
      <dt>Targets</dt>
      <dd class="row wrap">
        <a class="link" href="/ui/fleet?environment={name}">{plural(environment.members.count, "target")}</a>
        <Labels labels={environment.selector} none="(the whole fleet)" />
      </dd>
    </div>
    <div>
      <dt>Largest first wave</dt>
      <dd>{environment.max_first_wave ?? "No limit"}</dd>
    </div>
    <div>
      <dt>Shortest bake</dt>
      <dd>{environment.min_bake_ms ? duration(environment.min_bake_ms) : "No limit"}</dd>
    </div>
    <div>
      <dt>A canary with too few requests</dt>
      <dd>{environment.pause_inconclusive ? "Pauses its rollout" : "Follows its pipeline's setting"}</dd>
    </div>
    <div>
      <dt>Recording requests for rehearsals</dt>
      <dd>{environment.forbid_recording ? "Forbidden" : "Allowed"}</dd>
    </div>
  </dl>
  <Protection {environment} />
  <Loaded query={deployments}>
    {#snippet children({ items, next })}
      <Table label="Pipelines in {name}" columns={["Pipeline", "Release", "Commit", "Health", "Rollout"]}>
        {#each items as { pipeline, stable, health, rollout } (pipeline)}
          <tr>
            <th scope="row"><a href={to.deployment(pipeline, name)}>{pipeline}</a></th>
            <td class="nowrap">{stable ?? "–"}</td>
            <td class="commit">
              {#if stable}<ReleaseCommit release={stable} />{/if}
            </td>
            <td class="nowrap">
              <span class="row">
                <Status state={health.state} /><span class="muted small">
                  {number(instancesOf(health).serving)} of {number(instancesOf(health).wanted)}
                </span>
              </span>
            </td>
            <td class="nowrap muted">
              {#if rollout}<a class="link" href={to.rollout(rollout)}>{rollout} in progress</a>{:else}–{/if}
            </td>
          </tr>
        {:else}
          <tr><td class="muted" colspan="5">Nothing has been deployed here yet.</td></tr>
        {/each}
      </Table>
      <Few items={items.flatMap(({ quarantined }) => quarantined)} most={3} noun="quarantined release">
        {#snippet children(shown)}
          {#each shown as { release, rollout, why } (release)}
            <div class="quarantine row wrap">
              <div class="reason">
                <p class="row">
                  <a href={to.rollout(rollout)}><strong>{release}</strong></a><Status state="quarantined" form="pill" />
                </p>
                <p class="muted small clamp"><Sentence text={why} begins /></p>
              </div>
              <ActionButton action={clearQuarantine(name, release)} small />
            </div>
          {/each}
        {/snippet}
      </Few>
      <Pager {paging} {next} />
    {/snippet}
  </Loaded>
</Card>

<style>
  .frozen {
    padding: 10px 16px;
    border-bottom: 1px solid var(--line);
    background: var(--wash);
  }
  .reason {
    flex: 1 1 240px;
  }
  .policy {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(200px, 1fr));
    gap: 12px 24px;
    padding: 12px 16px;
    border-bottom: 1px solid var(--line);
  }
  dt {
    color: var(--muted);
    font-size: 12.5px;
  }
  td,
  th {
    width: 14%;
  }
  .commit {
    width: 44%;
    min-width: 220px;
    max-width: 0;
  }
  .quarantine {
    padding: 10px 16px;
    border-top: 1px solid var(--line);
  }
</style>
