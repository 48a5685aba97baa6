<!-- One thing that needs a person, with a link to its page and the action that usually answers it. -->
<script lang="ts">
  import { ChevronRight } from "lucide";
  import ActionButton from "../../actions/ActionButton.svelte";
  import RolloutActions from "../../actions/RolloutActions.svelte";
  import { rollBack } from "../../actions/rollouts";
  import type { Attention, Overview } from "../../api/types";
  import Icon from "../../components/Icon.svelte";
  import Sentence from "../../components/Sentence.svelte";
  import Status from "../../components/Status.svelte";
  import Time from "../../components/Time.svelte";
  import { to } from "../../shell/router.svelte";

  let { item, overview }: { item: Attention; overview: Overview } = $props();

  const rollout = $derived(overview.rollouts.find(({ id }) => id === item.rollout));
  const deployment = $derived(
    overview.pipelines
      .find(({ name }) => name === item.pipeline)
      ?.deployments.find(({ environment }) => environment === item.environment),
  );

  const href = $derived.by(() => {
    if (item.unreachable) return item.unreachable.count === 1 ? to.target(item.unreachable.names[0]) : "/ui/fleet";
    if (item.kind === "broken" && item.environment) return to.deployment(item.pipeline, item.environment);
    if (item.rollout) return to.rollout(item.rollout);
    return item.build ? to.build(item.build) : to.pipeline(item.pipeline);
  });
</script>

<li class={{ broken: item.kind === "broken" }} data-tone={item.kind === "broken" ? "bad" : undefined}>
  <span class="kind"><Status state={item.kind} form="pill" /></span>
  <div class="text">
    <a class="clamp" {href}><strong><Sentence text={item.summary} begins /></strong></a>
    {#if item.detail}<p class="clamp muted small"><Sentence text={item.detail} begins /></p>{/if}
  </div>
  <div class="row">
    {#if item.kind === "needs-decision" && rollout}<RolloutActions {rollout} small />{/if}
    {#if item.kind === "broken" && !item.unreachable && deployment?.former && deployment.health.state !== "unknown"}<ActionButton
        action={rollBack(item.pipeline, deployment.environment)}
        small
      />{/if}
    {#if item.at}<span class="muted small"><Time at={item.at} /></span>{/if}
    <span class="row muted"><Icon icon={ChevronRight} size={14} /></span>
  </div>
</li>

<style>
  li {
    position: relative;
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    gap: 6px 12px;
  }
  li:hover {
    background: color-mix(in srgb, var(--sunken) 50%, var(--surface));
  }
  a::after {
    position: absolute;
    inset: 0;
    content: "";
  }
  li :global(button) {
    position: relative;
  }
  li.broken {
    background: var(--wash);
  }
  .kind {
    min-width: 112px;
  }
  .text {
    flex: 1 1 320px;
  }
  @media (max-width: 620px) {
    li {
      justify-content: space-between;
    }
    .text {
      order: 1;
    }
  }
</style>
