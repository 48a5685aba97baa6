<!-- Shows the certificates that the cluster orders for its gateways, if there are any. -->
<script lang="ts">
  import { api } from "../../api/client";
  import { Paging } from "../../api/paging.svelte";
  import { about, query, slowPoll } from "../../api/query.svelte";
  import Card from "../../components/Card.svelte";
  import Pager from "../../components/Pager.svelte";
  import Status from "../../components/Status.svelte";
  import Table from "../../components/Table.svelte";
  import { fullTime } from "../../text/format";

  const paging = new Paging();
  const certificates = query(() => api.GET("/v1/certificates", { params: { query: { limit: 15, cursor: paging.cursor } } }), {
    on: about("certificate/"),
    every: slowPoll,
  });
</script>

{#if certificates.data?.items.length}
  <Card title="Certificates">
    <Table label="Certificates" columns={["Host", "State", "Environment", "Expires", "Next order"]}>
      {#each certificates.data.items as { host, state, environment, expires_at, next_order_at, failure } (host)}
        <tr>
          <th scope="row">{host}</th>
          <td>
            <Status {state} />
            {#if failure}<p class="muted small clamp">{failure}</p>{/if}
          </td>
          <td>{environment}</td>
          <td class="nowrap">{expires_at ? fullTime(expires_at) : "Not issued yet"}</td>
          <td class="nowrap">{fullTime(next_order_at)}</td>
        </tr>
      {/each}
    </Table>
    <Pager {paging} next={certificates.data.next} />
  </Card>
{/if}

<style>
  p {
    overflow-wrap: anywhere;
  }
</style>
