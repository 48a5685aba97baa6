<!-- Shows a shell command, or another text to copy, with a button that copies it. -->
<script lang="ts">
  import { Check, Copy } from "lucide";
  import { neutralize } from "../text/neutralize";
  import IconButton from "./IconButton.svelte";

  let { line, kind = "command" }: { line: string; kind?: "command" | "value" } = $props();

  let code: HTMLElement;
  let copied = $state(false);

  async function copy() {
    try {
      await navigator.clipboard.writeText(line);
    } catch {
      // Browsers offer the clipboard only to pages that are served over HTTPS or from this machine.
      getSelection()?.selectAllChildren(code);
      if (!document.execCommand("copy")) return;
    }
    copied = true;
    setTimeout(() => (copied = false), 1500);
  }
</script>

<div class={kind}>
  <code class="grow" bind:this={code}>{neutralize(line)}</code>
  <IconButton icon={copied ? Check : Copy} label={copied ? "Copied" : `Copy ${kind}`} onclick={copy} />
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
