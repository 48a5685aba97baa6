<!-- A bar that fills from 0 to 1, in the tone of its surroundings. -->
<script lang="ts">
  let { value, label }: { value: number; label: string } = $props();

  const percent = $derived(Math.min(100, Math.max(0, 100 * value || 0)));
</script>

<div role="progressbar" aria-label={label} aria-valuenow={Math.round(percent)}><i style:width="{percent}%"></i></div>

<style>
  div {
    overflow: hidden;
    height: 6px;
    border-radius: 3px;
    background: var(--line);
  }
  i {
    display: block;
    height: 100%;
    border-radius: inherit;
    background: var(--fill, var(--accent-fill));
    min-width: 4px;
    transition: width 1s;
  }
</style>
