<!-- Shows why a request failed and what to do about it. -->
<script lang="ts">
  import type { Problem } from "../api/client";
  import Notice from "./Notice.svelte";

  let { problem, retry }: { problem: Problem; retry?: () => void } = $props();
</script>

<Notice text={problem.detail} hint={problem.hint} remedies={problem.remedies} alert>
  {#if retry}<button type="button" class="button small" onclick={retry}>Retry</button>{/if}
</Notice>
