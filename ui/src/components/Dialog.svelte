<!-- A modal dialog that is open for as long as it is mounted. -->
<script lang="ts">
  import { X } from "lucide";
  import { onMount, type Snippet } from "svelte";
  import IconButton from "./IconButton.svelte";

  /** A `plain` dialog has no visible title and no button to close it. */
  let {
    title,
    plain = false,
    close,
    children,
  }: { title: string; plain?: boolean; close: () => void; children: Snippet } = $props();

  let dialog: HTMLDialogElement;

  onMount(() => {
    const opener = document.activeElement as HTMLElement | null;
    dialog.showModal();
    dialog.querySelector<HTMLElement>("[data-first]")?.focus({ preventScroll: true });
    return () => {
      if (document.activeElement === document.body) opener?.focus();
    };
  });
</script>

<dialog class="surface" aria-label={title} closedby={plain ? "any" : "closerequest"} bind:this={dialog} onclose={close}>
  {#if !plain}
    <div class="top row">
      <h2 class="grow">{title}</h2>
      <IconButton icon={X} label="Close" onclick={close} />
    </div>
  {/if}
  {@render children()}
</dialog>

<style>
  dialog {
    width: 580px;
    max-width: calc(100vw - 24px);
    max-height: 88dvh;
    margin: 6dvh auto auto;
    padding: 0;
    border-radius: 12px;
    box-shadow: var(--shadow-raised);
    color: inherit;
    animation: rise 0.14s ease-out;
  }
  dialog::backdrop {
    background: #080c1080;
  }
  .top {
    position: sticky;
    z-index: 1;
    top: 0;
    background: var(--surface);
    padding: 12px 12px 12px 20px;
    border-bottom: 1px solid var(--line);
  }
  h2 {
    font-size: 15.5px;
  }
  @keyframes rise {
    from {
      translate: 0 6px;
    }
  }
</style>
