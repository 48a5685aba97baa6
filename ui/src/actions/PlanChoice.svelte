<!-- Lets the person choose what to deploy where, and shows the server's plan for that choice. -->
<script lang="ts">
  import { api } from "../api/client";
  import { query } from "../api/query.svelte";
  import { commitOf } from "../api/commits.svelte";
  import type { Plan } from "../api/types";
  import Loaded from "../components/Loaded.svelte";
  import Notice from "../components/Notice.svelte";
  import { shortHash, shortRef } from "../text/format";
  import type { PlanRequest } from "./action.svelte";
  import PlanSummary from "./PlanSummary.svelte";

  let {
    request,
    keepsSecrets,
    onplan,
  }: { request: PlanRequest; keepsSecrets: boolean; onplan: (plan: Plan | undefined) => void } = $props();

  const { pipeline, rollback } = $derived(request);
  const environments = query(() => (rollback ? undefined : api.GET("/v1/environments", { params: { query: { limit: 500 } } })));
  const releases = query(() => (rollback ? undefined : api.GET("/v1/releases", { params: { query: { pipeline, limit: 30 } } })));
  const deployments = query(() =>
    rollback ? undefined : api.GET("/v1/deployments", { params: { query: { pipeline, limit: 500 } } }),
  );

  /** The dialog begins with the environment in which a mistake does the least harm. */
  const smallest = $derived(deployments.data?.items.toSorted((a, b) => a.health.total - b.health.total)[0]);
  let environment = $derived(
    request.environment ?? (deployments.pending ? undefined : (smallest?.environment ?? environments.data?.items[0]?.name)),
  );
  const quarantines = $derived(deployments.data?.items.find((one) => one.environment === environment)?.quarantined ?? []);
  const quarantineOf = (id?: string) => quarantines.find((one) => one.release === id);
  let chosen = $derived(request.release);
  // The server refuses to plan a quarantined release, so the dialog explains the quarantine without asking.
  const quarantine = $derived(quarantineOf(chosen ?? releases.data?.items[0]?.id));
  const release = $derived(chosen ?? quarantine?.release);
  const plannable = $derived(environment && !quarantine && (rollback || (!deployments.pending && !releases.pending)));

  // The plan is not refreshed by events: what the person has read is what the server is asked to do.
  const plan = query(() =>
    plannable
      ? api.POST("/v1/plans", { body: { pipeline, environment, release, rollback, keep_secrets: keepsSecrets || undefined } })
      : undefined,
  );
  const planned = $derived(release ?? plan.data?.release);

  $effect(() => onplan(plan.pending || plan.problem ? undefined : plan.data));

  function describe({ id, git_ref, commit, uploaded_by }: Pick<Plan, "git_ref" | "commit" | "uploaded_by"> & { id: string }) {
    const name = `${id}${quarantineOf(id) ? " (quarantined)" : ""}`;
    if (uploaded_by) return `${name} · uploaded by ${uploaded_by}`;
    const subject = commitOf(pipeline, commit)?.subject.slice(0, 50) ?? shortHash(commit);
    return `${name} · ${shortRef(git_ref).slice(0, 30)} · ${subject}`;
  }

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
            <select value={planned} onchange={({ currentTarget }) => (chosen = currentTarget.value)}>
              {#if planned && !releases.data?.items.some(({ id }) => id === planned)}<option>{planned}</option>{/if}
              {#each releases.data?.items ?? [] as listed (listed.id)}
                <option value={listed.id}>{describe(listed)}</option>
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
{#if quarantine}
  <Notice
    text="{quarantine.release} is quarantined in {environment}: {quarantine.why}"
    hint="Choose another release, push a fix, or clear the quarantine on the Environments page."
  />
{:else if environment}
  <Loaded query={plan}>
    {#snippet children(shown)}<PlanSummary plan={shown} />{/snippet}
  </Loaded>
{/if}
