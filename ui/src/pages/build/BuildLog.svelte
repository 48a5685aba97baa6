<!-- Shows the log of an attempt: streamed while the attempt runs, and in pages once it has ended. -->
<script lang="ts">
  import type { Attempt } from "../../api/types";
  import Notice from "../../components/Notice.svelte";
  import LogViewer from "../../logs/LogViewer.svelte";
  import Output from "../../logs/Output.svelte";
  import { buildLog } from "../../logs/sources";
  import { StoredLog } from "../../logs/stored-log.svelte";

  let { id, attempt }: { id: string; attempt: Attempt } = $props();

  const number = $derived(attempt.number);
  const stored = $derived(attempt.log != null);
  const running = $derived(attempt.acknowledged && !attempt.end);
  const stream = $derived(running ? buildLog(id, number) : undefined);
  const log = $derived(stored ? new StoredLog(id, number) : stream);

  $effect(() => stream?.follow());
</script>

{#if log}
  <LogViewer {log} title="Log" />
{:else if attempt.end}
  <Notice tone="idle" text="No log of this attempt is stored." />
  {#if attempt.failure?.output}<Output text={attempt.failure.output} />{/if}
{/if}
