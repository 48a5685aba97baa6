<!-- Shows a plan: the change of release, its waves, the commits that come or go, and all warnings. -->
<script lang="ts">
  import { ArrowRight } from "lucide";
  import type { Plan } from "../api/types";
  import CommitsBetween from "../components/CommitsBetween.svelte";
  import Few from "../components/Few.svelte";
  import Icon from "../components/Icon.svelte";
  import Notice from "../components/Notice.svelte";
  import Sentence from "../components/Sentence.svelte";
  import { duration, numberOf, percent, plural } from "../text/format";

  let { plan }: { plan: Plan } = $props();

  const { release, stable } = $derived(plan);
  const backward = $derived(stable != null && numberOf(release) < numberOf(stable));
  const remarks = $derived(
    [plan.rehearsal, plan.not_judged, plan.sensitivity, plan.capacity, plan.distribution].filter((remark) => remark != null),
  );
</script>

{#if plan.blocked}<Notice text="This cannot start now." hint={plan.blocked} />{/if}
{#if plan.warning}<Notice text={plan.warning} />{/if}
{#if plan.settings.irreversible && plan.purpose === "deploy"}
  <Notice text="{release} is marked irreversible." hint="If a gate fails, the rollout pauses instead of rolling back." />
{/if}

<section class="surface" aria-label="Plan">
  <h3 class="row wrap">
    {#if stable && stable !== release}<span class="muted nowrap">{stable}</span><Icon icon={ArrowRight} size={14} /><span
        class="unseen"
      >
        to
      </span>{/if}
    <span class="goal">
      {stable === release && plan.purpose === "rollback" ? `Stop the rollout, and return to ${release}` : release}
    </span>
    <span class="scope muted small">{plural(plan.total, "target")} · at least {duration(plan.timing.min_duration_ms)}</span>
  </h3>
  <Few items={plan.waves} most={4} noun="wave">
    {#snippet children(waves)}
      <ol class="rows small">
        {#each waves as wave (wave.number)}
          {const shares = $derived(
            wave.steps.flatMap(({ gate, share }) => (gate === "bake" && share != null ? percent(share) : [])),
          )}
          <li class="row wrap" title={wave.gates.join("\n")}>
            <strong>Wave {wave.number}</strong>
            <span class="grow">{plural(wave.targets.count, "target")}{wave.region ? ` in ${wave.region}` : ""}</span>
            <span class="muted">
              {#if wave.steps.some(({ gate }) => gate === "bake")}
                Bakes {duration(plan.settings.bake_ms)}{shares.length > 0
                  ? ` at ${shares.join(", then at ")} of the traffic`
                  : ""}
              {:else}
                Must become healthy
              {/if}
            </span>
            {#each wave.steps.filter(({ gate }) => gate === "before" || gate === "after") as { gate } (gate)}
              <span class="tag">{gate === "before" ? "Task before" : "Task after"}</span>
            {/each}
          </li>
        {/each}
      </ol>
    {/snippet}
  </Few>
</section>
{#if stable && stable !== release}
  <section class="surface" aria-label="Commits">
    <h3>{backward ? "Commits that this takes back" : "Commits that this adds"}</h3>
    <CommitsBetween from={backward ? release : stable} to={backward ? stable : release} />
  </section>
{/if}
{#if remarks.length > 0}
  <ul class="muted small">
    {#each remarks as text}<li><Sentence {text} begins /></li>{/each}
  </ul>
{/if}

<style>
  section {
    overflow: hidden;
    border-radius: 8px;
  }
  h3 {
    padding: 8px 16px;
    border-bottom: 1px solid var(--line);
    background: var(--page);
  }
  .goal {
    flex: 1 0 auto;
    max-width: 100%;
  }
  .scope {
    font-weight: 400;
  }
  ol li {
    padding-block: 7px;
  }
  ul {
    padding-left: 18px;
    list-style: disc;
  }
</style>
