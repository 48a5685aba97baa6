<!-- Names the targets on which a rollout failed, and those that take longest. -->
<script lang="ts">
  import type { Rollout } from "../../api/types";
  import Card from "../../components/Card.svelte";
  import Few from "../../components/Few.svelte";
  import Status from "../../components/Status.svelte";
  import TargetFailure from "../../components/TargetFailure.svelte";
  import Time from "../../components/Time.svelte";
  import { to } from "../../shell/router.svelte";
  import { now } from "../../text/clock";
  import { duration } from "../../text/format";

  let { rollout }: { rollout: Rollout } = $props();
</script>

{#if rollout.failures.length > 0}
  <Card title="Failed targets">
    <Few items={rollout.failures} most={3} noun="target">
      {#snippet children(failures)}
        <ul class="rows">
          {#each failures as failure, place (place)}
            <li class="stack tight">
              <div class="row">
                <Status state="failed" form="icon" />
                <a class="link truncate" href={to.target(failure.target)}>{failure.target}</a>
                {#if failure.reverting}<span class="tag">while reverting</span>{/if}
                <span class="grow end muted small"><Time at={failure.at} exact /></span>
              </div>
              <TargetFailure {failure} />
            </li>
          {/each}
        </ul>
      {/snippet}
    </Few>
  </Card>
{/if}
{#if rollout.slowest.length > 0}
  <Card title="Slowest targets">
    <ul class="rows">
      {#each rollout.slowest as { target, progress, since, problem } (target)}
        <li class="row">
          <div class="grow">
            <p class="truncate"><a class="link" href={to.target(target)}>{target}</a></p>
            {#if problem}<p class="muted small">{problem}</p>{/if}
          </div>
          <Status state={progress ?? "waiting"} />
          {#if since}<span class="muted figures nowrap">for {duration(now() - since)}</span>{/if}
        </li>
      {/each}
    </ul>
  </Card>
{/if}
