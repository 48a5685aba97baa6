<!-- Shows a shell command, or another text to copy, with a button that copies it. -->
<script lang="ts">
  import { neutralize } from "../text/neutralize";
  import CopyButton from "./CopyButton.svelte";

  let { line, kind = "command" }: { line: string; kind?: "command" | "value" } = $props();

  let code: HTMLElement;
</script>

<div class={kind}>
  <code class="grow" bind:this={code}>{neutralize(line)}</code>
  <CopyButton text={line} label="Copy {kind}" shownIn={() => code} />
</div>

<style>
  div {
    display: flex;
    align-items: start;
    gap: 8px;
    padding: 4px 4px 4px 12px;
    border: 1px solid var(--line);
    border-radius: var(--radius-small);
    background: var(--sunken);
  }
  code,
  .command::before {
    font: 12px/18px var(--mono);
    padding-block: 5px;
  }
  code {
    white-space: pre-wrap;
  }
  .command::before {
    flex: none;
    color: var(--muted);
    content: "$" / "";
  }
</style>
