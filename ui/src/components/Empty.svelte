<!-- Stands where there is nothing to show, and says what to do next. -->
<script lang="ts">
  import type { IconNode } from "lucide";
  import type { Snippet } from "svelte";
  import { asSentence } from "../text/format";
  import Command from "./Command.svelte";
  import Icon from "./Icon.svelte";
  import Sentence from "./Sentence.svelte";

  interface Props {
    icon: IconNode;
    title: string;
    text?: string;
    hint?: string;
    command?: string;
    children?: Snippet;
  }
  let { icon, title, text, hint, command, children }: Props = $props();
</script>

<div class="empty">
  <span class="icon muted"><Icon {icon} size={18} /></span>
  <p><strong>{title}</strong></p>
  {#if text}<p class="muted"><Sentence {text} begins /></p>{/if}
  {#if hint}<p class="muted"><Sentence text={asSentence(hint)} /></p>{/if}
  {#if command}<div class="next"><Command line={command} /></div>{/if}
  {#if children}<div class="next">{@render children()}</div>{/if}
</div>

<style>
  .empty {
    display: flex;
    flex-direction: column;
    align-items: center;
    gap: 2px;
    padding: 36px 16px;
  }
  .icon {
    display: flex;
    margin-bottom: 8px;
    padding: 9px;
    border: 1px solid var(--line);
    border-radius: var(--radius);
    background: var(--sunken);
  }
  p {
    max-width: min(100%, 520px);
    text-align: center;
  }
  .next {
    max-width: 100%;
    margin-top: 12px;
  }
</style>
