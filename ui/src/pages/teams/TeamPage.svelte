<!-- Shows one team: its members, its service accounts, what it owns and what it may use. -->
<script lang="ts">
  import ActionButton from "../../actions/ActionButton.svelte";
  import {
    addGrant,
    createAccount,
    createToken,
    editTeam,
    removeAccount,
    removeTeam,
    revokeGrant,
    transfer,
  } from "../../actions/teams";
  import { api } from "../../api/client";
  import { about, query } from "../../api/query.svelte";
  import Card from "../../components/Card.svelte";
  import Facts from "../../components/Facts.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Page from "../../components/Page.svelte";
  import Table from "../../components/Table.svelte";
  import Time from "../../components/Time.svelte";
  import { to } from "../../shell/router.svelte";
  import { who, words } from "../../text/format";

  let { name }: { name: string } = $props();

  const team = query(() => api.GET("/v1/teams/{name}", { params: { path: { name } } }), { on: about("team/", "pipeline/") });
</script>

<Page title={name} trail={[["Teams", "/ui/teams"]]}>
  {#snippet actions()}
    {#if team.data && name !== "default"}<ActionButton action={removeTeam(name)} />{/if}
  {/snippet}

  <Loaded query={team}>
    {#snippet children({ grants, service_accounts, pipelines, repositories, all_environments, environments, domains, sources })}
      <Card title="Members" note={name === "default" ? "Tokens of developers and viewers also have that role here" : undefined}>
        {#snippet tools()}<ActionButton action={addGrant(name)} small />{/snippet}
        {#if grants.length > 0}
          <Table label="Members" columns={["Member", "Role", "Pipelines", "Environments", "Actions"]}>
            {#each grants as grant}
              <tr>
                <th scope="row">
                  {grant.grantee}
                  {#if grant.unknown_person}<span class="muted">(no account or token yet)</span>{/if}
                </th>
                <td>{words(grant.role)}</td>
                <td class={{ muted: !grant.pipeline }}>{grant.pipeline ?? "All"}</td>
                <td class={{ muted: !grant.environments }}>{grant.environments?.join(", ") ?? "All"}</td>
                <td class="end"><ActionButton action={revokeGrant(name, grant)} small /></td>
              </tr>
            {/each}
          </Table>
        {:else}
          <p class="padded muted">Nobody has been given a role yet.</p>
        {/if}
      </Card>

      <Card title="Service accounts">
        {#snippet tools()}<ActionButton action={createAccount(name)} small />{/snippet}
        {#if service_accounts.length > 0}
          <Table label="Service accounts" columns={["Account", "Created", "Actions"]}>
            {#each service_accounts as account (account.name)}
              <tr>
                <th scope="row">{account.name}</th>
                <td class="muted nowrap"><Time at={account.created_at} /> by {who(account.created_by)}</td>
                <td class="end nowrap">
                  <ActionButton action={createToken(name, account.name)} small />
                  <ActionButton action={removeAccount(name, account.name)} small />
                </td>
              </tr>
            {/each}
          </Table>
        {:else}
          <p class="padded muted">Create one for each program that works for the team, such as a CI job.</p>
        {/if}
      </Card>

      <Card title="What the team owns">
        {#snippet tools()}<ActionButton action={transfer(name)} small />{/snippet}
        <Facts>
          <dt>Pipelines</dt>
          <dd class="row wrap">
            {#each pipelines as pipeline (pipeline)}<a class="link" href={to.pipeline(pipeline)}>{pipeline}</a>{:else}None{/each}
          </dd>
          <dt>Repositories</dt>
          <dd>{repositories.join(", ") || "None"}</dd>
        </Facts>
      </Card>

      <Card title="What the team may use">
        {#snippet tools()}<ActionButton action={editTeam(name)} small />{/snippet}
        <Facts>
          <dt>Environments</dt>
          <dd>{all_environments ? "All" : environments.join(", ") || "None"}</dd>
          <dt>Domains</dt>
          <dd>{domains.join(", ") || "None"}</dd>
          <dt>Remote sources</dt>
          <dd>{sources.join(", ") || "None"}</dd>
        </Facts>
      </Card>
    {/snippet}
  </Loaded>
</Page>
