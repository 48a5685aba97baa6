<!-- Lets the person choose what to deploy where, and shows the server's plan for that choice. -->
<script lang="ts">
  import { api } from "../api/client";
  import { query } from "../api/query.svelte";
  import { commitOf } from "../api/commits.svelte";
  import type { Plan } from "../api/types";
  import Loaded from "../components/Loaded.svelte";
  import Notice from "../components/Notice.svelte";
  import { shortRef } from "../text/format";
  import type { PlanRequest } from "./action.svelte";
  import PlanSummary from "./PlanSummary.svelte";

  let { request, onplan }: { request: PlanRequest; onplan: (plan: Plan | undefined) => void } = $props();

  const { pipeline, rollback } = $derived(request);
  const environments = query(() => (rollback ? undefined : api.GET("/v1/environments", { params: { query: { limit: 500 } } })));
  const releases = query(() => (rollback ? undefined : api.GET("/v1/releases", { params: { query: { pipeline, limit: 30 } } })));
  const deployments = query(() =>
    request.environment ? undefined : api.GET("/v1/deployments", { params: { query: { pipeline, limit: 1 } } }),
  );

  let environment = $derived(
    request.environment ??
      (deployments.pending ? undefined : (deployments.data?.items[0]?.environment ?? environments.data?.items[0]?.name)),
  );
  let release = $derived(request.release);

  // The plan is not refreshed by events: what the person has read is what the server is asked to do.
  const plan = query(() =>
    environment ? api.POST("/v1/plans", { body: { pipeline, environment, release, rollback } }) : undefined,
  );
  const planned = $derived(release ?? plan.data?.release);

  $effect(() => onplan(plan.pending || plan.problem ? undefined : plan.data));

  export function refresh() {
    plan.refetch();
  }
</script>

{#if !rollback}
  <Loaded query={environments}>
    {#snippet children({ items })}
      {#if items.length === 0}
        <Notice text="There is no environment yet." hint="Create one with `swell env create production`." />
      {:else}
        <div class="row">
          <label class="field grow">
            Release
            <select value={planned} onchange={({ currentTarget }) => (release = currentTarget.value)}>
              {#if planned && !releases.data?.items.some(({ id }) => id === planned)}<option>{planned}</option>{/if}
              {#each releases.data?.items ?? [] as { id, commit, git_ref } (id)}
                <option value={id}>
                  {id} · {shortRef(git_ref).slice(0, 30)} · {commitOf(pipeline, commit)?.subject.slice(0, 50)}
                </option>
              {/each}
            </select>
          </label>
          <label class="field">
            Environment
            <select value={environment} onchange={({ currentTarget }) => (environment = currentTarget.value)}>
              {#each items as { name } (name)}<option>{name}</option>{/each}
            </select>
          </label>
        </div>
      {/if}
    {/snippet}
  </Loaded>
{/if}
{#if environment}
  <Loaded query={plan}>
    {#snippet children(shown)}<PlanSummary plan={shown} />{/snippet}
  </Loaded>
{/if}
