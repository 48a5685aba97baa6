<!-- Shows where users reach a deployment, with the buttons that change that. -->
<script lang="ts">
  import ActionButton from "../../actions/ActionButton.svelte";
  import { addDomain, startMaintenance } from "../../actions/domains";
  import { api } from "../../api/client";
  import { affecting, query, slowPoll } from "../../api/query.svelte";
  import AddressList from "../../components/AddressList.svelte";
  import Card from "../../components/Card.svelte";

  let { pipeline, environment }: { pipeline: string; environment: string } = $props();

  const path = "/v1/environments/{name}/deployments/{pipeline}/addresses";
  const addresses = query(() => api.GET(path, { params: { path: { name: environment, pipeline } } }), {
    on: (event) => affecting(pipeline, event),
    every: slowPoll,
  });
  const services = $derived(addresses.data?.services ?? []);
  const names = $derived(services.map(({ service }) => service));
</script>

{#if services.length > 0}
  <Card title="Addresses">
    {#snippet tools()}
      {#if !addresses.data?.maintenance}<ActionButton action={startMaintenance(pipeline, environment)} small />{/if}
      <ActionButton action={addDomain(pipeline, environment, names)} small />
    {/snippet}
    <AddressList {services} />
  </Card>
{/if}
