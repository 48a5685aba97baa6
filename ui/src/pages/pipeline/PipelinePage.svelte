<!-- Shows one pipeline: what runs in each environment, and each run from its push to its last wave. -->
<script lang="ts">
  import { GitBranch } from "lucide";
  import ActionButton from "../../actions/ActionButton.svelte";
  import { build } from "../../actions/builds";
  import { deploy } from "../../actions/rollouts";
  import { api } from "../../api/client";
  import { Paging } from "../../api/paging.svelte";
  import { affecting, query } from "../../api/query.svelte";
  import type { ServerEvent } from "../../api/types";
  import Accessories from "../../components/Accessories.svelte";
  import Card from "../../components/Card.svelte";
  import Command from "../../components/Command.svelte";
  import Empty from "../../components/Empty.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Notice from "../../components/Notice.svelte";
  import Page from "../../components/Page.svelte";
  import Pager from "../../components/Pager.svelte";
  import { pushCommands } from "../../components/push";
  import { to } from "../../shell/router.svelte";
  import { shortRef } from "../../text/format";
  import Deployments from "./Deployments.svelte";
  import Run from "./Run.svelte";

  let { name }: { name: string } = $props();

  const runsOnPage = 20;
  const on = (event: ServerEvent) => affecting(name, event);
  const paging = new Paging();
  const pipeline = query(() => api.GET("/v1/pipelines/{name}", { params: { path: { name } } }), { on });
  const exists = $derived(pipeline.data !== undefined);
  const builds = query(
    () =>
      exists
        ? api.GET("/v1/builds", { params: { query: { pipeline: name, limit: runsOnPage, cursor: paging.cursor } } })
        : undefined,
    { on },
  );
  // Rollouts cannot be listed by release. The newest ones, five for each run up to this page, nearly always cover its runs.
  const limit = $derived(Math.min(500, 5 * runsOnPage * paging.number));
  const rollouts = query(() => (exists ? api.GET("/v1/rollouts", { params: { query: { pipeline: name, limit } } }) : undefined), {
    on,
  });
</script>

<Page title={name} trail={[["Overview", "/"]]}>
  {#snippet subtitle()}
    {#if pipeline.data}
      {const { source, file, team } = $derived(pipeline.data)}
      <p class="truncate">Builds {"hosted" in source ? `the repository ${source.hosted}` : source.remote} with {file}</p>
      {#if team && team !== "default"}<p>Belongs to team <a class="link" href={to.team(team)}>{team}</a></p>{/if}
    {/if}
  {/snippet}
  {#snippet actions()}
    {#if pipeline.data}<ActionButton action={build(name)} />{/if}
    {#if pipeline.data?.newest_release}<ActionButton action={deploy(name)} primary />{/if}
  {/snippet}

  <Loaded query={pipeline}>
    {#snippet children({ failure, skipped_pushes, source })}
      {#if failure}<Notice text={failure} />{/if}
      {#each skipped_pushes as push}
        <Notice tone="idle" text="The last push to {shortRef(push.git_ref)} was not built." hint={push.why} />
      {/each}
      <Deployments pipeline={name} rollouts={rollouts.data?.items ?? []} />
      <Accessories pipeline={name} />
      <Card title="Runs">
        <Loaded query={builds}>
          {#snippet children({ items, next })}
            {#if items.length > 0}
              <Loaded query={rollouts}>
                {#snippet children(all)}
                  <ol class="rows">
                    {#each items as build (build.id)}
                      <Run {build} rollouts={all.items.filter(({ release }) => release === build.release).reverse()} />
                    {/each}
                  </ol>
                {/snippet}
              </Loaded>
            {:else}
              <Empty icon={GitBranch} title="No runs yet" text="Each push appears here, from its build to its last wave.">
                <div class="stack tight">
                  {#each pushCommands(name, source) as line (line)}<Command {line} />{/each}
                </div>
              </Empty>
            {/if}
            <Pager {paging} {next} />
          {/snippet}
        </Loaded>
      </Card>
    {/snippet}
  </Loaded>
</Page>
