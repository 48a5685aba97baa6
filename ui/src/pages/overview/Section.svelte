<!-- One of the overview's three parts, under a heading with its count. -->
<script lang="ts">
  import type { Snippet } from "svelte";
  import { number } from "../../text/format";

  let { title, count, children }: { title: string; count: number; children: Snippet } = $props();

  const id = $props.id();
</script>

<section aria-labelledby={id}>
  <div class="row">
    <h2 {id}>{title}</h2>
    <span class="muted figures">{number(count)}</span>
  </div>
  {@render children()}
</section>

<style>
  div {
    margin-bottom: 8px;
  }
  span {
    padding: 0 7px;
    border-radius: 99px;
    background: var(--line);
    font-size: 11.5px;
    font-weight: 560;
    line-height: 18px;
  }
</style>
