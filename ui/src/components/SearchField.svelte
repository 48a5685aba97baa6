<!-- A search field that reports its text once the person stops typing. The key / focuses it. -->
<script lang="ts">
  import { Search } from "lucide";
  import { onDestroy } from "svelte";
  import Icon from "./Icon.svelte";

  interface Props {
    label: string;
    value: string;
    onsearch: (text: string) => void;
    /** Called for Enter when the text has been reported already. */
    onenter?: (backward: boolean) => void;
  }
  let { label, value, onsearch, onenter }: Props = $props();

  let input: HTMLInputElement;
  let timer: number | undefined;

  function report() {
    clearTimeout(timer);
    timer = undefined;
    onsearch(input.value);
  }

  function oninput() {
    clearTimeout(timer);
    timer = setTimeout(report, 200);
  }

  function onkeydown({ key, shiftKey }: KeyboardEvent) {
    if (key !== "Enter") return;
    if (timer) report();
    else onenter?.(shiftKey);
  }

  onDestroy(() => clearTimeout(timer));
</script>

<div class="row muted">
  <Icon icon={Search} size={14} />
  <input type="search" aria-label={label} placeholder={label} maxlength="63" {value} bind:this={input} {oninput} {onkeydown} />
  <kbd aria-hidden="true">/</kbd>
</div>

<style>
  div {
    position: relative;
    width: 220px;
    padding-left: 10px;
  }
  div > :global(svg) {
    z-index: 1;
    pointer-events: none;
  }
  div input {
    width: calc(100% + 10px);
    max-width: none;
    flex: none;
    margin-left: -32px;
    padding-left: 30px;
    color: var(--text);
  }
  kbd {
    position: absolute;
    right: 7px;
  }
  input:is(:focus, :not(:placeholder-shown)) + kbd {
    display: none;
  }
  @media (max-width: 620px) {
    div {
      flex: 1 1 170px;
    }
    kbd {
      display: none;
    }
  }
</style>
