<!-- Lists the services of a deployment: how many instances serve, where they run, and where their data is. -->
<script lang="ts">
  import ActionButton from "../../actions/ActionButton.svelte";
  import { rebind, scale } from "../../actions/instances";
  import type { ServiceHealth } from "../../api/types";
  import Card from "../../components/Card.svelte";
  import Table from "../../components/Table.svelte";
  import TargetNames from "../../components/TargetNames.svelte";
  import { number, ownerOf } from "../../text/format";

  let { pipeline, environment, services }: { pipeline: string; environment: string; services: ServiceHealth[] } = $props();
</script>

<Card title="Services">
  <Table label="Services" columns={["Service", "Serving", "Targets", "Data", "Actions"]}>
    {#each services as service (service.name)}
      <tr>
        <th scope="row">{service.name}</th>
        <td>
          <span class="nowrap">{number(service.serving)} of {number(service.wanted)}</span>
          {#if service.scaled}<span class="tag">scaled</span>{/if}
          {#if service.changing_to != null}
            <span class="tag">going from {service.changing_from} to {service.changing_to}</span>
          {/if}
          {#if service.shortfall}<p class="muted small">{service.shortfall}</p>{/if}
        </td>
        <td>
          {#if service.targets.count > 0}<TargetNames targets={service.targets} />{:else}–{/if}
        </td>
        <td>
          {#if service.data}<TargetNames targets={service.data} />{:else}–{/if}
        </td>
        <td class="end nowrap">
          {#if service.data && service.serving + service.starting < service.wanted}
            <ActionButton action={rebind(pipeline, environment, service.name)} small />
          {/if}
          {#if ownerOf(pipeline) === pipeline}<ActionButton action={scale(pipeline, environment, service)} small />{/if}
        </td>
      </tr>
    {/each}
  </Table>
</Card>
