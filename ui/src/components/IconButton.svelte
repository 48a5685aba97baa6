<!-- A small button that shows only an icon. -->
<script lang="ts">
  import type { IconNode } from "lucide";
  import Icon from "./Icon.svelte";

  let { icon, label, onclick }: { icon: IconNode; label: string; onclick: () => void } = $props();
</script>

<button type="button" class="button quiet" aria-label={label} title={label} {onclick}><Icon {icon} size={15} /></button>
