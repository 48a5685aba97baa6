<!-- Shows how far a restore or move has come, or how the last one ended. -->
<script lang="ts">
  import ActionButton from "../../actions/ActionButton.svelte";
  import { cancelTransfer, undoRestore } from "../../actions/data";
  import type { Transfer, Volume } from "../../api/types";
  import Meter from "../../components/Meter.svelte";
  import Notice from "../../components/Notice.svelte";
  import { duration, fullTime, who } from "../../text/format";

  let { volume, transfer, alone }: { volume: Volume; transfer: Transfer; alone: boolean } = $props();

  const stages = [
    "preparing",
    "fetching",
    "waiting",
    "stopping-users",
    "stopping",
    "saving",
    "completing",
    "installing",
    "starting",
  ];
  const { kind, stage, summary, by, started_at, moment, release, downtime_ms, saved, failure } = $derived(transfer);
  const name = $derived(kind === "move" ? `move from ${transfer.from} to ${transfer.to}` : `${kind} on ${transfer.to}`);
  const origin = $derived(`Begun by ${who(by)} on ${fullTime(started_at)}.`);
  const result = $derived([
    moment != null && `It brought back the data of ${fullTime(moment)}${release ? `, which fits ${release}` : ""}.`,
    downtime_ms != null && `The downtime was ${duration(downtime_ms)}.`,
  ]);
  const canUndo = $derived(kind === "restore" && volume.snapshots.some(({ number }) => number === saved));
</script>

{#if !transfer.ended}
  <Notice tone="busy" text="The {name} is running: {summary}." hint={origin}>
    {#if transfer.cancelable}<ActionButton action={cancelTransfer(volume, alone, kind)} small />{/if}
  </Notice>
  <Meter value={(stages.indexOf(stage) + 1) / (stages.length + 1)} label="Progress of the {kind}" />
{:else if stage === "done"}
  <Notice tone="idle" text="The {name} is done." hint={[origin, ...result].filter(Boolean).join(" ")}>
    {#if canUndo}<ActionButton action={undoRestore(volume, alone)} small />{/if}
  </Notice>
{:else}
  <Notice text="The {name} failed: {failure}" hint="{origin} The data is as it was." />
{/if}
