<!-- Shows a sentence of the server, with the parts between backticks as code. -->
<script lang="ts">
  import { capitalize } from "../text/format";

  /** With `begins`, a first word that is plainly not a name, such as "the", gets a capital. */
  let { text, begins = false }: { text: string; begins?: boolean } = $props();

  const opener = /^(the|an?|no|all|it|its|if|this|there|only|every|service|wave|waiting|promoted) /;
  const parts = $derived((begins && opener.test(text) ? capitalize(text) : text).split(/`([^`]+)`/));
</script>

{#each parts as part, place (place)}{#if place % 2}<code>{part}</code>{:else}{part}{/if}{/each}

<style>
  code {
    padding: 1px 4px;
    border-radius: 4px;
    background: color-mix(in srgb, var(--old-fill) 14%, transparent);
    color: var(--text);
    font-size: 0.88em;
  }
</style>
