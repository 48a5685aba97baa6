<!-- Shows what an approval covers: the origin of the release, its commits, and the settings, secrets and images that change. -->
<script lang="ts">
  import { api } from "../api/client";
  import { query } from "../api/query.svelte";
  import type { Difference } from "../api/types";
  import CommitsBetween from "../components/CommitsBetween.svelte";
  import Loaded from "../components/Loaded.svelte";
  import Notice from "../components/Notice.svelte";
  import RehearsalFindings from "../components/RehearsalFindings.svelte";
  import { asSentence } from "../text/format";

  let { rollout, onshown }: { rollout: string; onshown: () => void } = $props();

  const id = $derived(rollout);
  const review = query(() => api.GET("/v1/rollouts/{id}/review", { params: { path: { id } } }));

  $effect(() => {
    if (review.data) onshown();
  });
</script>

{#snippet changes(title: string, all: Difference[])}
  <section class="surface" aria-label={title}>
    <h3>{title}{all.length === 0 ? ": unchanged" : ""}</h3>
    {#if all.length > 0}
      <ul class="mono small">
        {#each all as { path, from, to }, place (place)}
          <li>
            <bdi>{path}</bdi>:
            {#if from !== null}<del class="muted"><bdi>{JSON.stringify(from)}</bdi></del> →{/if}
            {#if to === null}removed{:else}<strong><bdi>{JSON.stringify(to)}</bdi></strong>{/if}
          </li>
        {/each}
      </ul>
    {/if}
  </section>
{/snippet}

<Loaded query={review}>
  {#snippet children({ release, stable, origin, warnings, rehearsals = [], settings, secrets, images })}
    {#each warnings as text, place (place)}<Notice {text} />{/each}
    <section class="surface" aria-label="Origin">
      <h3>Origin of {release.id}</h3>
      <ul>
        {#each origin as line, place (place)}<li>{asSentence(line)}</li>{/each}
      </ul>
    </section>
    {#each rehearsals as rehearsal (rehearsal.rollout)}
      <section class="surface" aria-label="Rehearsal in {rehearsal.environment}">
        <h3>Rehearsal in {rehearsal.environment} ({rehearsal.rollout})</h3>
        <RehearsalFindings {rehearsal} />
      </section>
    {/each}
    {#if stable && stable.id !== release.id}
      <section class="surface" aria-label="Commits">
        <h3>Commits since {stable.id}</h3>
        <CommitsBetween from={stable.id} to={release.id} />
      </section>
      {#if !release.uploaded_by && !stable.uploaded_by}
        <section class="surface" aria-label="Dropped commits">
          <h3>Commits that this takes back</h3>
          <CommitsBetween from={release.id} to={stable.id} />
        </section>
      {/if}
    {/if}
    {@render changes("Settings", settings)}
    {@render changes("Secret versions", secrets)}
    {@render changes("Images", images)}
  {/snippet}
</Loaded>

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
  h3:last-child {
    border-bottom: none;
  }
  ul {
    padding: 8px 16px;
    overflow-wrap: anywhere;
  }
</style>
