<!-- Lists the errors that began with a rollout. Only people who may read its logs get them. -->
<script lang="ts">
  import { api } from "../../api/client";
  import { query, slowPoll } from "../../api/query.svelte";
  import Card from "../../components/Card.svelte";
  import Few from "../../components/Few.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import { plural } from "../../text/format";

  let { id, release, old }: { id: string; release: string; old?: string | null } = $props();

  const printed = query(() => api.GET("/v1/rollouts/{id}/errors", { params: { path: { id } } }), { every: slowPoll });

  const times = (count: number, by: string) => count > 0 && `${plural(count, "time")} by ${by}`;
</script>

<Card title="New errors" note="These began with this rollout">
  <Loaded query={printed}>
    {#snippet children({ errors })}
      <Few items={errors} most={3} noun="error">
        {#snippet children(shown)}
          <ul class="rows">
            {#each shown as { message, location, service, count, old_count }, place (place)}
              {const counts = $derived([times(count, release), times(old_count, old ?? "the old release")])}
              <li>
                <p class="mono">{message}</p>
                <p class="muted small">{[location, `service ${service}`, ...counts].filter(Boolean).join(" · ")}</p>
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
