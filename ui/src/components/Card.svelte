<!-- A titled region of a page. -->
<script lang="ts">
  import type { Snippet } from "svelte";

  let { title, note, tools, children }: { title: string; note?: string; tools?: Snippet; children: Snippet } = $props();

  const id = $props.id();
</script>

<section class="surface" aria-labelledby={id}>
  <header class="row wrap">
    <h2 {id}>{title}</h2>
    <span class="note muted">{note}</span>
    {@render tools?.()}
  </header>
  {@render children()}
</section>

<style>
  section {
    overflow: clip;
  }
  header {
    min-height: 47px;
    padding: 7px 16px;
    border-bottom: 1px solid var(--line);
  }
  .note {
    flex: 1 1 auto;
  }
</style>
