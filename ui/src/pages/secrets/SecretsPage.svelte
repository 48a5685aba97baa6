<!-- Lists the names, versions and scopes of secrets. A value is shown only on an audited request. -->
<script lang="ts">
  import { KeyRound } from "lucide";
  import ActionButton from "../../actions/ActionButton.svelte";
  import { reveal } from "../../actions/administration";
  import { api } from "../../api/client";
  import { Paging } from "../../api/paging.svelte";
  import { about, query } from "../../api/query.svelte";
  import Command from "../../components/Command.svelte";
  import Empty from "../../components/Empty.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Page from "../../components/Page.svelte";
  import Pager from "../../components/Pager.svelte";
  import Table from "../../components/Table.svelte";
  import Time from "../../components/Time.svelte";
  import { who } from "../../text/format";
  import Versions from "./Versions.svelte";

  const example = "swell secret set database-url --pipeline hello --services";
  const uses = ["builds", "services", "webhooks"] as const;
  const paging = new Paging();
  const secrets = query(() => api.GET("/v1/secrets", { params: { query: { limit: 25, cursor: paging.cursor } } }), {
    on: about("secret/"),
  });
  let opened = $state<{ name: string; pipeline?: string }>();
</script>

<Page title="Secrets">
  {#snippet subtitle()}Values stay hidden. The audit log records everyone who reveals one.{/snippet}
  <section class="surface" aria-label="Secrets">
    <Loaded query={secrets}>
      {#snippet children({ items, next })}
        {#if items.length > 0}
          <Table label="Secrets" columns={["Name", "Environment", "Pipeline", "Used for", "Version", "Last set", "Actions"]}>
            {#each items as { name, pipeline, entries } (`${pipeline ?? ""}/${name}`)}
              {#each entries as { environment, scope, versions: [current] } (environment)}
                <tr>
                  <th scope="row" class="mono">{name}</th>
                  <td class={{ muted: !environment }}>{environment ?? "Any"}</td>
                  <td>
                    <span class="clamp">
                      {pipeline ?? (scope.pipelines?.length ? `Shared with ${scope.pipelines.join(", ")}` : "None")}
                    </span>
                  </td>
                  <td>
                    <span class="row wrap">
                      {#each uses.filter((use) => scope[use]) as use (use)}<span class="tag">{use}</span>{/each}
                      {#each scope.hosts ?? [] as host}<span class="tag">login at {host}</span>{/each}
                      {#each scope.branches ?? [] as branch}<span class="tag">branch {branch}</span>{/each}
                    </span>
                  </td>
                  <td class="nowrap">
                    {#if current}
                      <button
                        class="link"
                        aria-label="v{current.number}: versions of {name}"
                        onclick={() => (opened = { name, pipeline: pipeline ?? undefined })}
                      >
                        v{current.number}
                      </button>
                    {/if}
                  </td>
                  <td class="muted nowrap">
                    {#if current}<Time at={current.created_at} /> by {who(current.by)}{/if}
                  </td>
                  <td class="end"><ActionButton action={reveal(name, pipeline, environment)} small /></td>
                </tr>
              {/each}
            {/each}
          </Table>
        {:else}
          <Empty
            icon={KeyRound}
            title="No secrets yet"
            text="This reads a value from standard input, and lets the services of one pipeline use it."
            command={example}
          />
        {/if}
        <Pager {paging} {next} />
      {/snippet}
    </Loaded>
  </section>
  {#if secrets.data?.items.length}
    <div class="stack tight">
      <p class="muted">To add a secret or give it a new value, run this command. It reads the value from standard input.</p>
      <Command line={example} />
    </div>
  {/if}
</Page>

{#if opened}<Versions {...opened} close={() => (opened = undefined)} />{/if}
