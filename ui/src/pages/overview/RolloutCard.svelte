<!-- A rollout in progress: its waves, its traffic, how the new release compares, and what happens next. -->
<script lang="ts">
  import { CornerDownRight } from "lucide";
  import type { Rollout } from "../../api/types";
  import Icon from "../../components/Icon.svelte";
  import ReleaseCommit from "../../components/ReleaseCommit.svelte";
  import Sentence from "../../components/Sentence.svelte";
  import { stateOf } from "../../components/states";
  import Status from "../../components/Status.svelte";
  import Time from "../../components/Time.svelte";
  import TrafficSplit from "../../components/TrafficSplit.svelte";
  import WaveBar from "../../components/WaveBar.svelte";
  import { to } from "../../shell/router.svelte";
  import { errorShare, latency, number, orDash, percent, plural } from "../../text/format";

  let { rollout }: { rollout: Rollout } = $props();

  const title = $derived(`${rollout.release} to ${rollout.environment}`);
  const blocked = $derived(rollout.state === "blocked");
  const next = $derived(rollout.paused ? "It continues when a person resumes it." : rollout.next_step);
</script>

<article class="surface" aria-label={title}>
  <div class="body padded stack">
    <div class="stack tight">
      <div class="row wrap">
        <h3><a href={to.rollout(rollout.id)}>{title}</a></h3>
        <Status state={stateOf(rollout)} form="pill" />
        <span class="grow end muted small">{rollout.id} · <Time at={rollout.created_at} /></span>
      </div>
      <ReleaseCommit release={rollout.release} />
    </div>
    {#if blocked}<p class="clamp"><Sentence text={rollout.waits_for ?? ""} begins /></p>{:else}
      <div class="figures">
        <div class="bars stack">
          <div class="stack tight">
            <p class="row">
              <strong class="grow">Wave {rollout.wave} of {rollout.wave_count}</strong>
              <span class="muted">{number(rollout.counts.healthy)} of {plural(rollout.total, "target")}</span>
            </p>
            <WaveBar {rollout} />
          </div>
          {#if rollout.traffic}<TrafficSplit split={rollout.traffic} />{/if}
        </div>
        {#if rollout.traffic?.new && rollout.traffic.old}
          <table aria-label="New against old">
            <thead><tr><th scope="col">Release</th><th scope="col">Errors</th><th scope="col">p99</th></tr></thead>
            <tbody>
              {#each [rollout.traffic.new, rollout.traffic.old] as arm, place (place)}
                <tr>
                  <th scope="row"><span class="swatch" data-tone={place ? "idle" : "busy"}></span> {place ? "Old" : "New"}</th>
                  <td>{orDash(errorShare(arm), percent)}</td>
                  <td>{orDash(arm.p99_ms, latency)}</td>
                </tr>
              {/each}
            </tbody>
          </table>
        {/if}
      </div>{/if}
  </div>
  {#if next}
    <p class="next muted small">
      <Icon icon={CornerDownRight} size={14} /><span class="clamp"><Sentence text={next} begins /></span>
    </p>
  {/if}
</article>

<style>
  article {
    display: flex;
    flex: 2 1 440px;
    flex-direction: column;
    justify-content: space-between;
    overflow: clip;
  }
  .body {
    gap: 12px;
  }
  h3 {
    font-size: 15px;
  }
  .end {
    min-width: max-content;
  }
  .figures {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    gap: 12px 32px;
  }
  .bars {
    flex: 100 1 260px;
    gap: 12px;
  }
  table {
    flex: 1 0 200px;
    width: auto;
  }
  th,
  td {
    padding: 5px 0;
    text-align: right;
  }
  th:first-child {
    text-align: left;
  }
  .swatch {
    margin-right: 4px;
  }
  .next {
    display: flex;
    gap: 8px;
    padding: 9px 16px;
    border-top: 1px solid var(--line);
    background: color-mix(in srgb, var(--sunken) 50%, var(--surface));
  }
  .next > :global(svg) {
    margin-top: 2px;
  }
  @media (max-width: 520px) {
    .end {
      display: none;
    }
  }
</style>
