<!-- Lists who started a rollout, when and why, and its limits. -->
<script lang="ts">
  import type { Rollout } from "../../api/types";
  import Card from "../../components/Card.svelte";
  import Facts from "../../components/Facts.svelte";
  import Sentence from "../../components/Sentence.svelte";
  import Time from "../../components/Time.svelte";
  import { to } from "../../shell/router.svelte";
  import { now } from "../../text/clock";
  import { duration, number, plural, who } from "../../text/format";

  let { rollout }: { rollout: Rollout } = $props();
</script>

<Card title="Details">
  <Facts>
    <dt>Requested</dt>
    <dd><Time at={rollout.created_at} /> by {who(rollout.by)}</dd>
    {#if rollout.why && rollout.state !== "rolled-back" && rollout.state !== "rolling-back"}
      <dt>Reason</dt>
      <dd><Sentence text={rollout.why} /></dd>
    {/if}
    {#if rollout.paused}
      <dt>Paused</dt>
      <dd><Time at={rollout.paused.at} /> by {who(rollout.paused.by)}</dd>
    {/if}
    {#if rollout.bakes_skipped}
      <dt>Bakes skipped</dt>
      <dd><Time at={rollout.bakes_skipped.at} /> by {who(rollout.bakes_skipped.by)}: {rollout.bakes_skipped.why}</dd>
    {/if}
    {#if rollout.freeze_override}
      <dt>Freeze overridden</dt>
      <dd><Time at={rollout.freeze_override.at} /> by {who(rollout.freeze_override.by)}: {rollout.freeze_override.why}</dd>
    {/if}
    {#if rollout.started_at}
      <dt>Duration</dt>
      <dd class="figures">
        {duration((rollout.ended_at ?? now()) - rollout.started_at)}
        {#if !rollout.ended && rollout.timing}<span class="muted">
            of at least {duration(rollout.timing.min_duration_ms)}
          </span>{/if}
      </dd>
    {/if}
    {#if rollout.stable}
      <dt>Ran before</dt>
      <dd>{rollout.stable}</dd>
    {/if}
    {#if rollout.preempted_by}
      <dt>Replaced by</dt>
      <dd><a class="link" href={to.rollout(rollout.preempted_by)}>{rollout.preempted_by}</a></dd>
    {/if}
    {#if rollout.total > 0}
      <dt>Targets</dt>
      <dd>{number(rollout.total)}, at most {number(rollout.max_unavailable)} unavailable</dd>
      <dt>May fail</dt>
      <dd>{rollout.max_failures > 0 ? plural(rollout.max_failures, "target") : "No target"}</dd>
    {/if}
    {#if rollout.irreversible}
      <dt>Irreversible</dt>
      <dd>A failing gate pauses this rollout instead of rolling back.</dd>
    {/if}
    {#each rollout.replaced_secrets as text}
      <dt>Secret</dt>
      <dd><Sentence {text} begins /></dd>
    {/each}
  </Facts>
</Card>
