<!-- Shows the machinery: servers, runners, the queue of builds, and gateways. -->
<script lang="ts">
  import ActionButton from "../../actions/ActionButton.svelte";
  import { removeGateway } from "../../actions/administration";
  import { api } from "../../api/client";
  import { Paging } from "../../api/paging.svelte";
  import { about, query, slowPoll } from "../../api/query.svelte";
  import Card from "../../components/Card.svelte";
  import Domains from "../../components/Domains.svelte";
  import Empty from "../../components/Empty.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Page from "../../components/Page.svelte";
  import Pager from "../../components/Pager.svelte";
  import Sentence from "../../components/Sentence.svelte";
  import Status from "../../components/Status.svelte";
  import Table from "../../components/Table.svelte";
  import Time from "../../components/Time.svelte";
  import { to } from "../../shell/router.svelte";
  import { Hammer, Network } from "lucide";
  import Labels from "../../components/Labels.svelte";
  import { bytes, number } from "../../text/format";
  import Certificates from "./Certificates.svelte";
  import Destination from "./Destination.svelte";
  import People from "./People.svelte";
  import Registries from "./Registries.svelte";
  import Servers from "./Servers.svelte";

  const [runnerPaging, queuePaging, gatewayPaging] = [new Paging(), new Paging(), new Paging()];
  const page = ({ cursor }: Paging) => ({ limit: 15, cursor });
  const changes = { on: about("build/", "runner/"), every: slowPoll };
  const runners = query(() => api.GET("/v1/runners", { params: { query: page(runnerPaging) } }), changes);
  const queue = query(() => api.GET("/v1/builds", { params: { query: { state: "queued", ...page(queuePaging) } } }), changes);
  const gateways = query(() => api.GET("/v1/gateways", { params: { query: page(gatewayPaging) } }), {
    on: about("gateway/"),
    every: slowPoll,
  });
</script>

<Page title="Cluster">
  {#snippet subtitle()}The servers, runners and gateways of this installation{/snippet}
  <Servers />

  <Card title="Runners">
    <Loaded query={runners}>
      {#snippet children({ items, next })}
        {#if items.length > 0}
          <Table label="Runners" columns={["Runner", "State", "Building", "Capacity", "Labels"]}>
            {#each items as runner (runner.name)}
              <tr>
                <th scope="row">{runner.name}</th>
                <td><Status state={runner.state} /></td>
                <td>
                  <span class="row wrap">
                    {#each runner.builds as id (id)}
                      <a class="link" href={to.build(id)}>{id}</a>
                    {:else}
                      <span class="muted">Nothing</span>
                    {/each}
                  </span>
                </td>
                <td class="nowrap">{number(runner.cpu_millis / 1000)} CPUs, {bytes(runner.memory_bytes)}</td>
                <td><Labels labels={runner.labels} /></td>
              </tr>
            {/each}
          </Table>
        {:else}
          <Empty
            icon={Hammer}
            title="No runners yet"
            text="Builds wait until a runner joins."
            command="swell cluster token --role runner"
          />
        {/if}
        <Pager paging={runnerPaging} {next} />
      {/snippet}
    </Loaded>
  </Card>

  <div class="tiles">
    <Card title="Queued builds">
      <Loaded query={queue}>
        {#snippet children({ items, next })}
          <ul class="rows">
            {#each items as build (build.id)}
              <li>
                <p class="row">
                  <a class="truncate" href={to.build(build.id)}><strong>{build.pipeline}</strong> {build.id}</a>
                  <span class="grow end muted small">queued <Time at={build.queued_at} /></span>
                </p>
                {#if build.waits_for}<p class="muted small">Waiting for <Sentence text={build.waits_for} /></p>{/if}
              </li>
            {:else}
              <li class="muted">No build is waiting.</li>
            {/each}
          </ul>
          <Pager paging={queuePaging} {next} />
        {/snippet}
      </Loaded>
    </Card>

    <Card title="Gateways">
      <Loaded query={gateways}>
        {#snippet children({ items, next })}
          {#if items.length > 0}
            <ul class="rows">
              {#each items as { name, connected, state, disconnected_at, serves }}
                <li class="row">
                  <div class="grow">
                    <p><strong>{name}</strong></p>
                    <p class="muted small clamp">Serves {serves}</p>
                  </div>
                  {#if disconnected_at}<span class="muted small"><Time at={disconnected_at} /></span>{/if}
                  <Status {state} />
                  {#if !connected}<ActionButton action={removeGateway(name)} small />{/if}
                </li>
              {/each}
            </ul>
          {:else}
            <Empty
              icon={Network}
              title="No gateways yet"
              text="A gateway divides users' traffic between releases and measures it."
              command="swell cluster token --role gateway --env production"
            />
          {/if}
          <Pager paging={gatewayPaging} {next} />
        {/snippet}
      </Loaded>
    </Card>
  </div>

  <Destination />
  <Registries />
  <Domains />
  <Certificates />
  <People />
</Page>
