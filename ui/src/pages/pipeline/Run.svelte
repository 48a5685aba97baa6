<!-- One run of a pipeline as a timeline: the pushed commit, its build, and each rollout of its release. -->
<script lang="ts">
  import { commitOf } from "../../api/commits.svelte";
  import type { Build, Rollout } from "../../api/types";
  import { lookOf, placeOf, stateOf } from "../../components/states";
  import Status from "../../components/Status.svelte";
  import Time from "../../components/Time.svelte";
  import WaveBar from "../../components/WaveBar.svelte";
  import { to } from "../../shell/router.svelte";
  import { now } from "../../text/clock";
  import { duration, shortHash, shortRef, who } from "../../text/format";

  let { build, rollouts }: { build: Build; rollouts: Rollout[] } = $props();

  const mostRollouts = 5;
  /** Smaller environments come first, as they do above the runs. */
  const shown = $derived(rollouts.slice(-mostRollouts).sort((a, b) => a.total - b.total));
  const uploaded = $derived(build.cause === "import");
  const commit = $derived(uploaded ? undefined : commitOf(build.pipeline, build.commit));
  const title = $derived(commit?.subject ?? `${uploaded ? "Upload that claims" : "Commit"} ${shortHash(build.commit)}`);
  const built = $derived(build.state === "ready-to-deploy" ? "passed" : build.state);
</script>

<li class="run">
  <div class="commit">
    <h3 class="row">
      <bdi class="truncate" {title}>{title}</bdi>
      {#if build.release}<span class="tag nowrap">{build.release}</span>{/if}
    </h3>
    <p class="origin row muted small">
      <span class="mono nowrap">{shortHash(build.commit)}</span>·
      <bdi class="truncate">{shortRef(build.git_ref)}</bdi>·
      <bdi class="truncate">{commit?.author ?? who(build.by)}</bdi>·
      <span class="nowrap"><Time at={build.created_at} /></span>
    </p>
  </div>
  <ol class="stages" aria-label="Stages">
    <li>
      <a href={to.build(build.id)}>
        <span class="row"><Status state={built} form="icon" /><span class="truncate">Build {build.id}</span></span>
        <i data-tone={lookOf(built).tone}></i>
        <span class="muted small truncate figures">
          {lookOf(built).label} · {duration((build.ended_at ?? now()) - build.queued_at)}
        </span>
      </a>
    </li>
    {#each shown as rollout (rollout.id)}
      {const state = $derived(stateOf(rollout))}
      <li>
        <a href={to.rollout(rollout.id)}>
          <span class="row">
            <Status {state} form="icon" /><span class="truncate">
              {rollout.environment} <span class="muted">{rollout.id}</span>
            </span>
          </span>
          <WaveBar {rollout} />
          <span class="muted small truncate figures">
            {rollout.purpose === "rollback" && state === "deployed" ? "Restored" : lookOf(state).label} ·
            {rollout.ended_at ? duration(rollout.ended_at - (rollout.started_at ?? rollout.created_at)) : placeOf(rollout)}
          </span>
        </a>
      </li>
    {/each}
  </ol>
</li>

<style>
  .run {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    gap: 8px 24px;
  }
  .commit {
    flex: 2 1 300px;
  }
  h3 {
    margin-bottom: 2px;
    font-weight: 560;
  }
  .origin {
    gap: 6px;
  }
  .tag {
    font-weight: 450;
  }
  .stages {
    display: grid;
    flex: 3 1 540px;
    grid-template-columns: repeat(auto-fill, minmax(max(150px, 30%), 1fr));
    margin: 0 -6px;
  }
  a {
    display: flex;
    flex-direction: column;
    gap: 4px;
    padding: 4px 6px;
    border-radius: var(--radius-small);
    text-decoration: none;
  }
  a:hover {
    background: var(--sunken);
  }
  a :global([role="img"] i) {
    height: 4px;
  }
  i {
    height: 4px;
    border-radius: 3px;
    background: var(--fill);
  }
  i[data-tone="idle"] {
    background: var(--line);
  }
</style>
