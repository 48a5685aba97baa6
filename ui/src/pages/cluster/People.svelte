<!-- Shows administrators the identity provider and the people who signed in through it, if there is one. -->
<script lang="ts">
  import ActionButton from "../../actions/ActionButton.svelte";
  import { removePerson } from "../../actions/administration";
  import { api } from "../../api/client";
  import { Paging } from "../../api/paging.svelte";
  import { administer, decision } from "../../api/permissions.svelte";
  import { about, query, slowPoll } from "../../api/query.svelte";
  import Card from "../../components/Card.svelte";
  import Pager from "../../components/Pager.svelte";
  import Table from "../../components/Table.svelte";
  import Time from "../../components/Time.svelte";

  const paging = new Paging();
  const options = query(() => api.GET("/v1/sso"), { every: slowPoll });
  const isShown = $derived(options.data?.sso && decision(administer)?.allowed);
  const provider = query(() => (isShown ? api.GET("/v1/identity-provider") : undefined), { every: slowPoll });
  const people = query(
    () => (isShown ? api.GET("/v1/people", { params: { query: { limit: 15, cursor: paging.cursor } } }) : undefined),
    { on: about("person/"), every: slowPoll },
  );
</script>

{#if isShown && provider.data}
  <Card title="Single sign-on">
    <p class="padded">
      People sign in through {provider.data.issuer}.
      {#if provider.data.error}<strong>This server {provider.data.error}.</strong>{/if}
    </p>
    {#if people.data?.items.length}
      <Table label="People" columns={["Name", "Role", "Groups", "Confirmed", "Actions"]}>
        {#each people.data.items as { name, role, groups, confirmed_at } (name)}
          <tr>
            <th scope="row">{name}</th>
            <td class={{ muted: !role }}>{role ?? "signed out"}</td>
            <td><span class="clamp">{groups.join(", ") || "None"}</span></td>
            <td class="nowrap"><Time at={confirmed_at} /></td>
            <td class="end"><ActionButton action={removePerson(name)} small /></td>
          </tr>
        {/each}
      </Table>
      <Pager {paging} next={people.data.next} />
    {/if}
  </Card>
{/if}
