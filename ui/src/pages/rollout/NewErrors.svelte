<!-- Lists the errors that only the new release printed. Only people who may read its logs get them. -->
<script lang="ts">
  import { api } from "../../api/client";
  import { query, slowPoll } from "../../api/query.svelte";
  import Card from "../../components/Card.svelte";
  import Few from "../../components/Few.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import { plural } from "../../text/format";

  let { id, release }: { id: string; release: string } = $props();

  const printed = query(() => api.GET("/v1/rollouts/{id}/errors", { params: { path: { id } } }), { every: slowPoll });
</script>

<Card title="New errors" note="Only {release} printed these">
  <Loaded query={printed}>
    {#snippet children({ errors })}
      <Few items={errors} most={3} noun="error">
        {#snippet children(shown)}
          <ul class="rows">
            {#each shown as { message, location, service, count }, place (place)}
              <li>
                <p class="mono">{message}</p>
                <p class="muted small">{[location, `service ${service}`, plural(count, "time")].filter(Boolean).join(" · ")}</p>
              </li>
            {:else}
              <li class="muted">The errors are no longer stored.</li>
            {/each}
          </ul>
        {/snippet}
      </Few>
    {/snippet}
  </Loaded>
</Card>

<style>
  p {
    overflow-wrap: anywhere;
  }
</style>
