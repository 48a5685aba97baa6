<!-- Lists where a build came from, what it made, and which caches and hosts it used. -->
<script lang="ts">
  import { api } from "../../api/client";
  import { query } from "../../api/query.svelte";
  import type { Attempt, Build } from "../../api/types";
  import Card from "../../components/Card.svelte";
  import Facts from "../../components/Facts.svelte";
  import Few from "../../components/Few.svelte";
  import Sentence from "../../components/Sentence.svelte";
  import Status from "../../components/Status.svelte";
  import Time from "../../components/Time.svelte";
  import { to } from "../../shell/router.svelte";
  import { bytes, duration, number, plural, shortHash, shortRef, who, words } from "../../text/format";

  let { build, attempt }: { build: Build; attempt?: Attempt } = $props();

  const digest = $derived(build.release ? build.artifact : undefined);
  const artifact = query(() => (digest ? api.GET("/v1/artifacts/{digest}", { params: { path: { digest } } }) : undefined));
  const images = $derived([
    ...(attempt?.built_image ? [{ label: "Image", image: attempt.built_image }] : []),
    ...Object.entries(attempt?.service_images ?? {}).map(([name, image]) => ({ label: `Image of ${name}`, image })),
  ]);
</script>

<Card title="Details">
  <Facts>
    <dt>Branch</dt>
    <dd class="truncate">{shortRef(build.git_ref)}</dd>
    <dt>Requested</dt>
    <dd>{words(build.cause)} by {who(build.by)}, <Time at={build.created_at} /></dd>
    {#if attempt}
      <dt>Runner</dt>
      <dd>{attempt.runner}</dd>
    {/if}
    {#if attempt?.ended_at}
      <dt>Duration</dt>
      <dd>{duration(attempt.ended_at - attempt.assigned_at)}</dd>
    {/if}
    {#if attempt?.unisolated}
      <dt>Not isolated</dt>
      <dd><Sentence text={attempt.unisolated} begins /></dd>
    {/if}
    {#if attempt?.tests}
      <dt>Tests</dt>
      <dd>
        {number(attempt.tests.passed)} passed, {number(attempt.tests.failed)} failed{attempt.tests.skipped > 0
          ? `, ${number(attempt.tests.skipped)} skipped`
          : ""}
      </dd>
    {/if}
    {#if build.unchanged_since}
      <dt>Unchanged since</dt>
      <dd><a class="link" href={to.build(build.unchanged_since)}>{build.unchanged_since}</a></dd>
    {/if}
    {#if build.release}
      <dt>Release</dt>
      <dd>{build.release}</dd>
    {/if}
    {#if images.length > 0}
      {#each images as { label, image } (label)}
        <dt>{label}</dt>
        <dd>
          <span class="mono" title={image.digest}>{shortHash(image.digest)}</span>
          <span class="muted">· {bytes(image.size_bytes)}</span>
        </dd>
        {#each Object.entries(image.bases) as [name, digest], place (place)}
          <dt>Base image</dt>
          <dd class="truncate" title={digest}>{name}</dd>
        {/each}
      {/each}
    {:else if build.artifact}
      <dt>Artifact</dt>
      <dd>
        <span class="mono" title={build.artifact}>{shortHash(build.artifact)}</span>
        {#if artifact.data}<span class="muted">
            · {artifact.data.deleted_at ? "deleted" : bytes(artifact.data.size_bytes)}
          </span>{/if}
      </dd>
    {/if}
  </Facts>
</Card>

{#if attempt?.caches.length}
  <Card title="Caches">
    <ul class="rows">
      {#each attempt.caches as cache, place (place)}
        <li class="row">
          <span class="grow mono truncate">{cache.path}</span>
          {#if cache.restored_from}
            <span class="muted small nowrap">from {cache.restored_from} in {duration(cache.restore_ms)}</span>
          {/if}
          <Status state={cache.result} />
        </li>
      {/each}
    </ul>
  </Card>
{/if}

{#if attempt?.end}
  <Card
    title="Hosts reached"
    note={attempt.egress.omitted > 0 ? `and ${plural(attempt.egress.omitted, "failed attempt")}` : undefined}
  >
    <Few items={attempt.egress.entries} most={6} noun="host">
      {#snippet children(entries)}
        <ul class="rows">
          {#each entries as { host, port, outcome, received_bytes }, place (place)}
            <li class="row">
              <span class="grow mono truncate">{host}{port ? `:${port}` : ""}</span>
              {#if received_bytes > 0}<span class="muted small nowrap">{bytes(received_bytes)}</span>{/if}
              <Status state={outcome} />
            </li>
          {/each}
          {#if attempt.egress.incomplete}
            <li class="muted">The traffic of at least one phase is unknown.</li>
          {:else if entries.length === 0}
            <li class="muted">This build reached no other host.</li>
          {/if}
        </ul>
      {/snippet}
    </Few>
  </Card>
{/if}
