<!-- One condition, with its remedies and a link to its page. -->
<script lang="ts">
  import { ChevronRight } from "lucide";
  import Remedies from "../../actions/Remedies.svelte";
  import RolloutActions from "../../actions/RolloutActions.svelte";
  import type { Condition, Overview } from "../../api/types";
  import Icon from "../../components/Icon.svelte";
  import Sentence from "../../components/Sentence.svelte";
  import Status from "../../components/Status.svelte";
  import Time from "../../components/Time.svelte";
  import { to } from "../../shell/router.svelte";

  let { item, overview }: { item: Condition; overview: Overview } = $props();

  const [noun, name] = $derived(item.subject.split("/"));
  const rollout = $derived(overview.rollouts.find(({ id }) => noun === "rollout" && id === name));
  const isDecision = $derived(item.kind === "needs-decision");

  const href = $derived.by(() => {
    if (noun === "rollout") return to.rollout(name);
    if (noun === "build") return to.build(name);
    if (noun === "target") return to.target(name);
    if (item.pipeline && item.environment) return to.deployment(item.pipeline, item.environment);
    const isOfTargets = ["targets-unreachable", "disk-full", "isolation-reduced"].includes(item.kind);
    return isOfTargets ? "/ui/fleet" : "/ui/cluster";
  });
</script>

<li class={{ broken: item.failure }} data-tone={item.failure ? "bad" : undefined}>
  <span class="kind"><Status state={item.failure ? "broken" : item.kind} form="pill" /></span>
  <div class="text">
    <a class="clamp" {href}><strong><Sentence text={item.summary} begins /></strong></a>
    {#if item.detail}<p class="clamp muted small"><Sentence text={item.detail} begins /></p>{/if}
    {#if item.remedies?.length && !isDecision}<div class="remedy small">
        <Remedies remedies={item.remedies} hint={item.remedy} />
      </div>{:else if item.failure}<p class="remedy small"><Sentence text={item.remedy} begins /></p>{/if}
  </div>
  <div class="row">
    {#if isDecision && rollout}<RolloutActions {rollout} small />{/if}
    {#if item.since}<span class="muted small"><Time at={item.since} /></span>{/if}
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
  .remedy,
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
