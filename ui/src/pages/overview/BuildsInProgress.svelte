<!-- Lists the builds that are running or queued. -->
<script lang="ts">
  import type { Build } from "../../api/types";
  import CommitLine from "../../components/CommitLine.svelte";
  import Few from "../../components/Few.svelte";
  import Sentence from "../../components/Sentence.svelte";
  import Status from "../../components/Status.svelte";
  import { to } from "../../shell/router.svelte";
  import { now } from "../../text/clock";
  import { duration } from "../../text/format";

  let { builds, total }: { builds: Build[]; total: number } = $props();

  const runningFirst = $derived(builds.toSorted((a, b) => Number(a.state === "queued") - Number(b.state === "queued")));
</script>

<article class="surface" aria-label="Builds in progress">
  <Few items={runningFirst} most={3} {total} noun="build">
    {#snippet children(shown)}
      <ul class="rows">
        {#each shown as build (build.id)}
          <li class="stack tight">
            <div class="row">
              <h3 class="truncate"><a href={to.build(build.id)}>{build.pipeline} <span class="muted">{build.id}</span></a></h3>
              <Status state={build.state} form="pill" />
              <span class="elapsed muted small figures nowrap">{duration(now() - build.queued_at)}</span>
            </div>
            <CommitLine pipeline={build.pipeline} id={build.commit} />
            {#if build.waits_for}<p class="muted small clamp">Waiting for <Sentence text={build.waits_for} /></p>{/if}
          </li>
        {/each}
      </ul>
    {/snippet}
  </Few>
</article>

<style>
  article {
    flex: 1 1 340px;
  }
  li {
    padding: 16px;
  }
  h3 {
    font-size: 15px;
  }
  h3 span {
    font-weight: 400;
  }
  .elapsed {
    margin-left: auto;
  }
</style>
