<!-- Shows the phases of an attempt in order, with the time and memory that each took. -->
<script lang="ts">
  import type { Attempt } from "../../api/types";
  import { lookOf } from "../../components/states";
  import Status from "../../components/Status.svelte";
  import { now } from "../../text/clock";
  import { bytes, capitalize, duration } from "../../text/format";

  let { attempt }: { attempt: Attempt } = $props();

  const names = ["checkout", "build", "test", "package", "upload"];

  function stateOf(phase: Attempt["phases"][number] | undefined) {
    if (!phase) return attempt.end ? "not-run" : "waiting";
    if (phase.skipped) return "skipped";
    if (phase.exit_code || attempt.failure?.phase === phase.phase) return "failed";
    if (phase.ended_at) return "passed";
    return attempt.end === "succeeded" ? "passed" : (attempt.end ?? "running");
  }
</script>

<ol class="surface" aria-label="Phases">
  {#each names as name (name)}
    {const phase = $derived(attempt.phases.find((one) => one.phase === name))}
    {const state = $derived(stateOf(phase))}
    {const started = $derived(phase && !phase.skipped)}
    <li class={{ started }} data-tone={lookOf(state).tone}>
      <p class="row"><Status {state} form="icon" /><strong class={{ muted: !started }}>{capitalize(name)}</strong></p>
      <p class="detail muted small figures">
        {#if phase && started}
          {duration((phase.ended_at ?? attempt.ended_at ?? now()) - phase.started_at)}
          {#if phase.exit_code}· exit {phase.exit_code}{:else if phase.memory_peak_bytes}· {bytes(phase.memory_peak_bytes)}{/if}
        {:else}
          {lookOf(state).label}
        {/if}
      </p>
    </li>
  {/each}
</ol>

<style>
  ol {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(100px, 1fr));
    gap: 12px 6px;
    padding: 16px 16px 12px;
  }
  li::before {
    display: block;
    height: 6px;
    margin-bottom: 10px;
    border-radius: 3px;
    background: var(--line);
    content: "";
  }
  .started::before {
    background: var(--fill);
  }
  .detail {
    padding-left: 23px;
  }
</style>
