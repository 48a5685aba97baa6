<!-- Shows one volume: its newest safe copy, its restore or move, and its snapshots. -->
<script lang="ts">
  import ActionButton from "../../actions/ActionButton.svelte";
  import { moveData, restore, restoreSnapshot, takeSnapshot } from "../../actions/data";
  import { api } from "../../api/client";
  import { affecting, fastPoll, query, slowPoll } from "../../api/query.svelte";
  import type { Snapshot, Volume } from "../../api/types";
  import Card from "../../components/Card.svelte";
  import Facts from "../../components/Facts.svelte";
  import Few from "../../components/Few.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Notice from "../../components/Notice.svelte";
  import Status from "../../components/Status.svelte";
  import Table from "../../components/Table.svelte";
  import Time from "../../components/Time.svelte";
  import Output from "../../logs/Output.svelte";
  import { to } from "../../shell/router.svelte";
  import { asSentence, bytes, capitalize, duration, fullTime, words } from "../../text/format";
  import Transfer from "./Transfer.svelte";

  let { listed, alone }: { listed: Volume; alone: boolean } = $props();

  const { pipeline, environment, id } = $derived(listed);
  const isBusy = ({ taking, transfer }: Volume) => taking != null || transfer?.ended === false;
  const current = query(
    () => api.GET("/v1/volumes/{pipeline}/{environment}/{id}", { params: { path: { pipeline, environment, id } } }),
    { on: (event) => affecting(pipeline, event), every: (volume) => (isBusy(volume) ? fastPoll : slowPoll) },
  );
  const volume = $derived(current.data ?? listed);
  const acceptsWork = $derived(volume.in_use && !volume.orphaned && volume.transfer?.ended !== false);

  function noteOf({ orphaned, in_use, exempt, directories }: Volume) {
    if (orphaned) return "Left by a removed pipeline or environment";
    if (!in_use) return "Not in use";
    return exempt ? "Gets no snapshots, because of backup = false" : directories.join(", ");
  }
</script>

{#snippet safety({ damage, safe_until }: Snapshot)}
  {#if damage}
    <Status state="broken" label="Damaged" />
  {:else if safe_until}
    <Status state="done" label="In the destination" />
  {:else}
    <Status state="waiting" label="Only in the cluster" />
  {/if}
{/snippet}

<Card title="Data of {volume.service}" note={noteOf(volume)}>
  {#snippet tools()}
    {#if acceptsWork}
      <ActionButton action={takeSnapshot(volume, alone)} small />
      <ActionButton action={moveData(volume, alone)} small />
      {#if volume.newest}<ActionButton action={restore(volume, alone)} small />{/if}
    {/if}
  {/snippet}
  {#if volume.trouble.length > 0 || volume.transfer}
    <div class="padded stack tight notices">
      {#if volume.transfer}<Transfer {volume} transfer={volume.transfer} {alone} />{/if}
      {#each volume.trouble as text, place (place)}<Notice text={asSentence(text)} />{/each}
    </div>
  {/if}
  <Facts>
    <dt>Target</dt>
    <dd><a class="link" href={to.target(volume.target)}>{volume.target}</a></dd>
    <dt>Newest snapshot</dt>
    <dd>
      {#if volume.newest}<Time at={volume.newest.wal_until ?? volume.newest.at} />{:else}None{/if}
      {#if volume.taking != null}<span class="muted">(snapshot {volume.taking} is being taken)</span>{/if}
    </dd>
    <dt>Newest safe copy</dt>
    <dd>
      {#if volume.safe_until}<Time at={volume.safe_until} />{:else}None{/if}
    </dd>
    {#if volume.test}
      {const { outcome, at, took_ms, why, clone_output } = $derived(volume.test)}
      <dt>Test of the backup</dt>
      <dd>
        {#if outcome === "healthy"}
          <Status state="healthy" label="Restored and healthy" />
          <Time {at} />, in {duration(took_ms ?? 0)}
        {:else}
          <Status
            state={outcome === "failed" ? "broken" : "inconclusive"}
            label={outcome === "failed" ? "Failed" : "Not tested"}
          />
          <Time {at} />{why ? `, because ${why}` : ""}
          {#if clone_output}<Output text={clone_output} />{/if}
        {/if}
      </dd>
    {/if}
  </Facts>
  <Loaded query={current}>
    {#snippet children({ snapshots })}
      {#if snapshots.length > 0}
        <div class="snapshots">
          <Few items={snapshots} most={5} noun="snapshot">
            {#snippet children(shown)}
              <Table
                label="Snapshots of {volume.service}"
                columns={["Snapshot", "Taken", "Cause", "Method", "Size", "Safe copy", "Actions"]}
              >
                {#each shown as snapshot (snapshot.number)}
                  <tr>
                    <th scope="row">{snapshot.number}</th>
                    <td class="nowrap">
                      {fullTime(snapshot.at)}
                      {#if snapshot.wal_until}<p class="muted small">Any time until {fullTime(snapshot.wal_until)}</p>{/if}
                    </td>
                    <td>
                      {capitalize(snapshot.cause)}
                      {#if snapshot.restore_points.length > 0}
                        <p class="muted small">
                          Restore points before {snapshot.restore_points.map(({ rollout }) => rollout).join(", ")}
                        </p>
                      {/if}
                    </td>
                    <td class="nowrap">
                      {words(snapshot.method)}{snapshot.pause_ms > 0 ? ` for ${duration(snapshot.pause_ms)}` : ""}
                    </td>
                    <td class="nowrap">{bytes(snapshot.size_bytes)}</td>
                    <td>{@render safety(snapshot)}</td>
                    <td class="end nowrap">
                      {#if !snapshot.damage && acceptsWork}
                        <ActionButton action={restoreSnapshot(volume, alone, snapshot.number)} small />
                      {/if}
                    </td>
                  </tr>
                {/each}
              </Table>
            {/snippet}
          </Few>
        </div>
      {/if}
    {/snippet}
  </Loaded>
</Card>

<style>
  .notices {
    padding-bottom: 0;
  }
  .snapshots {
    border-top: 1px solid var(--line);
  }
</style>
