<!-- Lists the keyboard shortcuts. -->
<script lang="ts">
  import Dialog from "../components/Dialog.svelte";

  let { close }: { close: () => void } = $props();

  const shortcuts = [
    ["Go to a page, pipeline, build, rollout or target", "Ctrl K"],
    ["Search this page", "/"],
    ["Go to the next or the previous match in a log", "Enter", "Shift Enter"],
    ["Go to the beginning or the end of a log", "Home", "End"],
    ["Move across the fleet map, and open a target", "Arrows", "Enter"],
    ["Close a dialog", "Esc"],
    ["Show this list", "?"],
  ];
</script>

<Dialog title="Keyboard shortcuts" {close}>
  <ul class="rows">
    {#each shortcuts as [purpose, ...keys] (purpose)}
      <li class="row">
        <span class="grow">{purpose}</span>
        {#each keys as key (key)}<kbd>{key}</kbd>{/each}
      </li>
    {/each}
  </ul>
</Dialog>
