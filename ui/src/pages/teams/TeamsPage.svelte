<!-- Lists the teams in which this person has a role. -->
<script lang="ts">
  import { Users } from "lucide";
  import ActionButton from "../../actions/ActionButton.svelte";
  import { createTeam } from "../../actions/teams";
  import { api } from "../../api/client";
  import { Paging } from "../../api/paging.svelte";
  import { about, query } from "../../api/query.svelte";
  import Empty from "../../components/Empty.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Page from "../../components/Page.svelte";
  import Pager from "../../components/Pager.svelte";
  import Table from "../../components/Table.svelte";
  import { to } from "../../shell/router.svelte";

  const paging = new Paging();
  const teams = query(() => api.GET("/v1/teams", { params: { query: { cursor: paging.cursor } } }), { on: about("team/") });
</script>

<Page title="Teams">
  {#snippet subtitle()}A team owns repositories and pipelines, which other teams cannot see.{/snippet}
  {#snippet actions()}<ActionButton action={createTeam} primary />{/snippet}
  <section class="surface" aria-label="Teams">
    <Loaded query={teams}>
      {#snippet children({ items, next })}
        {#if items.length > 0}
          <Table label="Teams" columns={["Team", "Environments", "Domains"]}>
            {#each items as { name, all_environments, environments, domains } (name)}
              <tr>
                <th scope="row"><a class="link" href={to.team(name)}>{name}</a></th>
                <td>{all_environments ? "All" : environments.join(", ") || "None"}</td>
                <td>{domains.join(", ") || "None"}</td>
              </tr>
            {/each}
          </Table>
        {:else}
          <Empty icon={Users} title="You are in no team" text="Ask an owner of your team, or an administrator, for a role." />
        {/if}
        <Pager {paging} {next} />
      {/snippet}
    </Loaded>
  </section>
</Page>
