<!-- Shows a state by shape, color and text. -->
<script lang="ts">
  import Icon from "./Icon.svelte";
  import { lookOf, type Tone } from "./states";

  interface Props {
    state: string;
    label?: string;
    tone?: Tone;
    /** With `icon`, the text is only for screen readers and the tooltip. */
    form?: "text" | "pill" | "icon";
  }
  let { state, label, tone, form = "text" }: Props = $props();

  const look = $derived(lookOf(state));
</script>

<span class="status {form}" data-tone={tone ?? look.tone} title={form === "icon" ? (label ?? look.label) : undefined}>
  <Icon icon={look.icon} size={form === "pill" ? 13 : 15} />
  <span class={form === "icon" ? "unseen" : "label"}>{label ?? look.label}</span>
</span>

<style>
  .status {
    position: relative;
    display: inline-flex;
    flex: none;
    align-items: center;
    gap: 8px;
    color: var(--tone);
    vertical-align: top;
    white-space: nowrap;
  }
  .icon {
    height: 1lh;
  }
  .text:is([data-tone="good"], [data-tone="idle"]) .label {
    color: var(--text);
  }
  .pill {
    gap: 5px;
    padding: 2px 9px 2px 7px;
    border-radius: 99px;
    background: var(--wash);
    box-shadow: inset 0 0 0 1px color-mix(in srgb, var(--fill) 28%, transparent);
    font-size: 12px;
    font-weight: 550;
  }
</style>
