<!-- A row of large figures, each with its name and a remark. -->
<script lang="ts">
  import type { Tone } from "./states";

  let { stats }: { stats: { name: string; value: string; note?: string; tone?: Tone }[] } = $props();
</script>

<dl class="surface">
  {#each stats as { name, value, note, tone } (name)}
    <div data-tone={tone}>
      <dt class="muted small">{name}</dt>
      <dd class={["value", { toned: tone }]}>{value}</dd>
      {#if note}<dd class="muted small">{note}</dd>{/if}
    </div>
  {/each}
</dl>

<style>
  dl {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(150px, 1fr));
    overflow: hidden;
  }
  div {
    padding: 14px 16px;
    box-shadow: 0 0 0 0.5px var(--line);
  }
  .value {
    font-size: 20px;
    font-weight: 600;
    letter-spacing: -0.02em;
    overflow-wrap: anywhere;
  }
</style>
