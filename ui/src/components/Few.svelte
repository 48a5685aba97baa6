<!-- Shows the first few items of a list, and the others on request. -->
<script lang="ts" generics="Item">
  import type { Snippet } from "svelte";
  import { number, plural } from "../text/format";

  interface Props {
    items: Item[];
    most: number;
    noun: string;
    /** The number of all items, if the server has sent only some. Infinity stands for an unknown number. */
    total?: number;
    children: Snippet<[Item[]]>;
  }
  let { items, most, noun, total = items.length, children }: Props = $props();

  let expanded = $state(false);
  const all = $derived(expanded || items.length <= most);
</script>

{@render children(all ? items : items.slice(0, most))}
{#if items.length > most || total > items.length}
  <div class="row small">
    {#if items.length > most}
      <button type="button" class="link" aria-expanded={expanded} onclick={() => (expanded = !expanded)}>
        {expanded ? "Show fewer" : `Show ${plural(items.length - most, `more ${noun}`)}`}
      </button>
    {/if}
    {#if all && total > items.length}
      <span class="muted">These are the first {number(items.length)}{total < Infinity ? ` of ${number(total)}` : ""}.</span>
    {/if}
  </div>
{/if}

<style>
  div {
    padding: 8px 16px;
  }
  :global(.rows) + div {
    border-top: 1px solid var(--line);
  }
</style>
