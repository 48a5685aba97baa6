<!-- A button that copies a text to the clipboard. -->
<script lang="ts">
  import { Check, Copy } from "lucide";
  import IconButton from "./IconButton.svelte";

  /** `shownIn` finds the element that shows the text. */
  let { text, label, shownIn }: { text: string; label: string; shownIn: () => Element | null | undefined } = $props();

  let copied = $state(false);

  async function copy() {
    try {
      await navigator.clipboard.writeText(text);
    } catch {
      // Browsers offer the clipboard only to pages that are served over HTTPS or from this machine.
      const element = shownIn();
      if (!element) return;
      getSelection()?.selectAllChildren(element);
      if (!document.execCommand("copy")) return;
    }
    copied = true;
    setTimeout(() => (copied = false), 1500);
  }
</script>

<IconButton icon={copied ? Check : Copy} label={copied ? "Copied" : label} onclick={copy} />
