<!-- Lists the domains of a deployment or of the whole cluster, if there are any. -->
<script lang="ts">
  import ActionButton from "../actions/ActionButton.svelte";
  import { removeDomain } from "../actions/domains";
  import { api } from "../api/client";
  import { Paging } from "../api/paging.svelte";
  import { about, query, slowPoll } from "../api/query.svelte";
  import Card from "./Card.svelte";
  import Pager from "./Pager.svelte";
  import Status from "./Status.svelte";
  import Table from "./Table.svelte";

  let { pipeline, environment }: { pipeline?: string; environment?: string } = $props();

  const paging = new Paging();
  const domains = query(
    () => api.GET("/v1/domains", { params: { query: { pipeline, environment, limit: 10, cursor: paging.cursor } } }),
    {
      on: about("domain/"),
      every: slowPoll,
    },
  );
</script>

{#if domains.data?.items.length}
  <Card title="Domains">
    <Table label="Domains" columns={["Domain", "Leads to", "Certificate", "Gateways", "Actions"]}>
      {#each domains.data.items as { domain, service, leads_to, certificate, gateways, problem }}
        <tr>
          <th scope="row">{domain}</th>
          <td>
            {leads_to}
            {#if problem}<p class="muted small">{problem}</p>{/if}
          </td>
          <td>
            {#if certificate}<Status state={certificate.state} />{:else}<span class="muted">Not ordered</span>{/if}
          </td>
          <td>{gateways.join(", ") || "None"}</td>
          <td class="actions"><ActionButton action={removeDomain(domain, service)} small /></td>
        </tr>
      {/each}
    </Table>
    <Pager {paging} next={domains.data.next} />
  </Card>
{/if}

<style>
  .actions {
    text-align: right;
  }
</style>
