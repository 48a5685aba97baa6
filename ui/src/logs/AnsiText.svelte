<!-- Draws one line of output in its colors, and marks the text that is searched for. -->
<script lang="ts">
  import { parseAnsi } from "./ansi";

  let { line, search = "" }: { line: string; search?: string } = $props();

  const mostMarks = 20;
  const pattern = $derived(search ? new RegExp(`(${search.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")})`, "i") : undefined);

  /** Every second part is a match. */
  function parts(text: string): string[] {
    const all = pattern ? text.split(pattern) : [text];
    return [...all.slice(0, 2 * mostMarks), all.slice(2 * mostMarks).join("")];
  }
</script>

<!-- prettier-ignore -->
{#each parseAnsi(line) as { text, classes }, place (place)}<span class={classes}
  >{#each parts(text) as part, index (index)}{#if index % 2 && part}<mark>{part}</mark>{:else}{part}{/if}{/each}</span
>{/each}

<style>
  .red {
    color: var(--bad);
  }
  .green {
    color: var(--good);
  }
  .yellow {
    color: var(--warn);
  }
  .blue {
    color: light-dark(#1f55c4, #86b3ff);
  }
  .magenta {
    color: light-dark(#8d34b0, #d9a1f5);
  }
  .cyan {
    color: var(--accent);
  }
  .black,
  .dim {
    color: var(--muted);
  }
  .bold {
    font-weight: 700;
  }
  .italic {
    font-style: italic;
  }
  .underline {
    text-decoration: underline;
  }
  mark {
    border-radius: 2px;
    background: #ffd866;
    color: #121820;
  }
</style>
