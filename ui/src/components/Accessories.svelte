<!-- Lists the accessories of a pipeline, or one accessory, with pending changes. Shows nothing if there are none. -->
<script lang="ts">
  import { applyAccessory } from "../actions/accessories";
  import ActionButton from "../actions/ActionButton.svelte";
  import { api } from "../api/client";
  import { affecting, query, slowPoll } from "../api/query.svelte";
  import { to } from "../shell/router.svelte";
  import { ownerOf } from "../text/format";
  import Card from "./Card.svelte";
  import Notice from "./Notice.svelte";
  import Status from "./Status.svelte";
  import Table from "./Table.svelte";

  let { pipeline, environment }: { pipeline: string; environment?: string } = $props();

  const owner = $derived(ownerOf(pipeline));
  const all = query(() => api.GET("/v1/pipelines/{name}/accessories", { params: { path: { name: owner } } }), {
    on: (event) => affecting(owner, event),
    every: slowPoll,
  });
  const shown = $derived(
    (all.data?.items ?? [])
      .filter(({ deployment }) => !environment || deployment.environment === environment)
      .filter(({ deployment }) => pipeline === owner || deployment.pipeline === pipeline),
  );
</script>

{#each shown as { state, notice, hint }}
  {#if notice}<Notice tone={state === "stopped" ? "bad" : "idle"} text={notice} {hint} />{/if}
{/each}
{#if shown.length > 0}
  <Card title={pipeline === owner ? "Accessories" : "Definition"}>
    <Table label="Accessories" columns={["Accessory", "Environment", "Image", "Health", "Definition", "Actions"]}>
      {#each shown as accessory}
        {const { name, image, state, deployment } = $derived(accessory)}
        <tr>
          <th scope="row"><a class="link" href={to.deployment(deployment.pipeline, deployment.environment)}>{name}</a></th>
          <td>{deployment.environment}</td>
          <td>{image ?? "–"}</td>
          <td><Status state={deployment.health.state} /></td>
          <td><span class="tag">{state}</span></td>
          <td class="end nowrap">
            {#if state === "pending" || state === "stopped" || deployment.detached}
              <ActionButton action={applyAccessory(accessory)} small />
            {/if}
          </td>
        </tr>
      {/each}
    </Table>
  </Card>
{/if}
