<!-- Opens the dialog of an action, or says who may if this person may not. -->
<script lang="ts">
  import { decision } from "../api/permissions.svelte";
  import Icon from "../components/Icon.svelte";
  import { asSentence } from "../text/format";
  import { type Action, actions } from "./action.svelte";

  interface Props {
    action: Action;
    label?: string;
    primary?: boolean;
    small?: boolean;
  }
  let { action, label = action.label, primary = false, small = false }: Props = $props();

  const id = $props.id();
  const answer = $derived(decision(action.needs));
  const refusal = $derived(answer?.refusal && asSentence(answer.refusal));
  let anchor = $state<DOMRect>();

  const explain = (event: Event) => (anchor = (event.currentTarget as Element).getBoundingClientRect());
  const hide = () => (anchor = undefined);
</script>

{#if refusal}
  <button
    type="button"
    class={["button", { small }]}
    aria-disabled="true"
    aria-describedby={id}
    onpointerenter={explain}
    onfocus={explain}
    onclick={explain}
    onpointerleave={hide}
    onblur={hide}
    onkeydown={({ key }) => key === "Escape" && hide()}
  >
    <Icon icon={action.icon} size={14} />{label}
  </button>
  <span {id} role="tooltip" hidden={!anchor} style:--top="{anchor?.bottom}px" style:--right="{anchor?.right}px">{refusal}</span>
{:else if answer}
  <button type="button" class={["button", { primary, small }]} aria-haspopup="dialog" onclick={() => (actions.open = action)}>
    <Icon icon={action.icon} size={14} />{label}
  </button>
{:else}
  <i hidden aria-busy="true"></i>
{/if}

<style>
  span {
    position: fixed;
    z-index: 7;
    top: calc(var(--top) + 6px);
    left: max(var(--right), 290px);
    translate: -100%;
    padding: 4px 9px;
    border-radius: var(--radius-small);
    background: var(--text);
    color: var(--page);
    font-size: 12.5px;
    width: max-content;
    max-width: 280px;
    white-space: normal;
    text-align: left;
  }
</style>
