<!-- A choice between a few views, as a row of buttons. -->
<script lang="ts" generics="Value">
  interface Props {
    label: string;
    options: [value: Value, label: string][];
    value: Value;
    onchange: (value: Value) => void;
  }
  let { label, options, value, onchange }: Props = $props();
</script>

<div role="group" aria-label={label}>
  {#each options as [option, text] (option)}
    <button aria-pressed={option === value} onclick={() => onchange(option)}>{text}</button>
  {/each}
</div>

<style>
  div {
    display: inline-flex;
    flex-wrap: wrap;
    padding: 2px;
    border: 1px solid var(--line);
    border-radius: 8px;
    background: var(--sunken);
  }
  button {
    height: 26px;
    padding: 0 10px;
    border-radius: var(--radius-small);
    color: var(--muted);
    font-size: 12.5px;
    font-weight: 520;
  }
  [aria-pressed="true"] {
    background: var(--surface);
    box-shadow: 0 0 0 1px var(--line-strong);
    color: var(--text);
  }
</style>
