<!-- Compares the releases route by route during one bake, below what the judge holds against the new one. -->
<script lang="ts">
  import type { Round } from "../../api/types";
  import Card from "../../components/Card.svelte";
  import Few from "../../components/Few.svelte";
  import Sentence from "../../components/Sentence.svelte";
  import Status from "../../components/Status.svelte";
  import Table from "../../components/Table.svelte";
  import { latency, number, orDash } from "../../text/format";

  let { round, name }: { round: Round; name: string } = $props();

  const { routes, concerns } = $derived(round);
  const failed = ({ errors, requests }: { errors: number; requests: number }) => `${number(errors)} of ${number(requests)}`;
</script>

{#if routes.length > 0 || concerns.length > 0}
  <Card title="Routes" note={name}>
    {#if concerns.length > 0}
      <ul class="rows">
        {#each concerns as { summary, request_ids }, place (place)}
          <li>
            <p><Sentence text={summary} /></p>
            {#if request_ids.length > 0}
              <p class="muted small">Request ids: <span class="mono">{request_ids.join(", ")}</span></p>
            {/if}
          </li>
        {/each}
      </ul>
    {/if}
    {#if routes.length > 0}
      <Few items={routes} most={6} noun="route">
        {#snippet children(shown)}
          <Table label="Routes" columns={["Route", "Failed, new", "Failed, old", "Median, new", "Median, old"]}>
            {#each shown as row, place (place)}
              <tr>
                <td>
                  <span class="row">
                    <span class="mono nowrap">{row.route}</span>
                    {#if row.has_concern}<Status state="failed" label="Worse" form="pill" />{/if}
                  </span>
                </td>
                <td class="figures nowrap">{failed(row.new)}</td>
                <td class="figures nowrap muted">{failed(row.old)}</td>
                <td class="figures nowrap">{orDash(row.new.p50_ms, latency)}</td>
                <td class="figures nowrap muted">{orDash(row.old.p50_ms, latency)}</td>
              </tr>
            {/each}
          </Table>
        {/snippet}
      </Few>
    {/if}
  </Card>
{/if}

<style>
  ul {
    overflow-wrap: anywhere;
  }
  ul:not(:last-child) {
    border-bottom: 1px solid var(--line);
  }
</style>
