<!-- Shows the end of a short piece of a program's output. -->
<script lang="ts">
  import AnsiText from "./AnsiText.svelte";

  let { text }: { text: string } = $props();

  const mostLines = 60;
  const lines = $derived(text.trimEnd().split("\n").slice(-mostLines));
</script>

<!-- svelte-ignore a11y_no_noninteractive_tabindex (The keyboard must be able to scroll the output.) -->
<div class="output" tabindex="0" role="group" aria-label="Output">
  {#each lines as line, place (place)}<div><AnsiText {line} /></div>{/each}
</div>

<style>
  .output {
    overflow: auto;
    max-height: 220px;
    padding: 8px 12px;
    border-radius: var(--radius-small);
    background: var(--sunken);
    font: 12px/1.6 var(--mono);
  }
  .output div {
    min-height: 1lh;
    white-space: pre-wrap;
  }
</style>
