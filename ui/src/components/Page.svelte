<!-- The top of a page, with its trail, title and actions, and the column for its content. -->
<script lang="ts">
  import type { Snippet } from "svelte";

  interface Props {
    title: string;
    trail?: [label: string, href: string][];
    /** The last part of the trail, if it differs from the title. */
    here?: string;
    status?: Snippet;
    subtitle?: Snippet;
    actions?: Snippet;
    children: Snippet;
  }
  let { title, trail = [], here = title, status, subtitle, actions, children }: Props = $props();
</script>

<svelte:head><title>{title} · Groundswell</title></svelte:head>

<div class="page stack">
  <header>
    {#if trail.length > 0}
      <nav class="row muted small" aria-label="Breadcrumb">
        {#each trail as [label, href] (href)}<a class="truncate" {href}>{label}</a><span aria-hidden="true">/</span>{/each}
        <span class="truncate" aria-current="page">{here}</span>
      </nav>
    {/if}
    <div class="heading">
      <div class="title row wrap">
        <h1 tabindex="-1">{title}</h1>
        {@render status?.()}
      </div>
      {#if subtitle}<div class="subtitle muted">{@render subtitle()}</div>{/if}
    </div>
    {#if actions}<div class="actions row wrap">{@render actions()}</div>{/if}
  </header>
  {@render children()}
</div>

<style>
  .page {
    max-width: 1400px;
    margin: 0 auto;
    padding: 20px 32px 48px;
  }
  header {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    column-gap: 24px;
    row-gap: 10px;
  }
  nav {
    flex-basis: 100%;
    margin-bottom: -6px;
  }
  nav [aria-hidden] {
    color: var(--line-strong);
  }
  .heading {
    flex: 1 1 320px;
  }
  .title {
    column-gap: 12px;
  }
  .subtitle {
    min-height: 1lh;
    margin-top: 3px;
  }
  @media (max-width: 800px) {
    .page {
      padding: 16px 16px 40px;
    }
  }
  @media (max-width: 620px) {
    .actions {
      flex: 1 1 100%;
    }
  }
</style>
