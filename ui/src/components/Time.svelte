<!-- Shows how long ago something happened, with the exact time as a tooltip. -->
<script lang="ts">
  import { now } from "../text/clock";
  import { ago, fullTime, timeOfDay } from "../text/format";

  let { at, exact = false }: { at: number; exact?: boolean } = $props();

  // The date of a commit is its author's choice, and may be outside the range of dates.
  const valid = $derived(!Number.isNaN(new Date(at).getTime()));
</script>

{#if valid}
  <time datetime={new Date(at).toISOString()} title={fullTime(at)}>{exact ? timeOfDay(at) : ago(now() - at)}</time>
{/if}
