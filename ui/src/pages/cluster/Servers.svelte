<!-- Shows the cluster's figures, and each server with its role, lag and disk. -->
<script lang="ts">
  import { api } from "../../api/client";
  import { about, query, slowPoll } from "../../api/query.svelte";
  import Card from "../../components/Card.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Notice from "../../components/Notice.svelte";
  import Sentence from "../../components/Sentence.svelte";
  import Stats from "../../components/Stats.svelte";
  import Status from "../../components/Status.svelte";
  import Table from "../../components/Table.svelte";
  import { asSentence, bytes, number, plural, words } from "../../text/format";

  const changes = { on: about("cluster", "server/"), every: slowPoll };
  const cluster = query(() => api.GET("/v1/cluster"), changes);
  const members = query(() => api.GET("/v1/cluster/servers"), changes);

  const servers = $derived(members.data?.servers ?? []);
  const newest = $derived(Math.max(...servers.map(({ applied }) => applied ?? 0)));
  const tolerance = $derived(members.data?.failure_tolerance);

  function toleranceInWords() {
    if (tolerance == null) return "They are not a majority";
    return tolerance === 0
      ? "Deploys stop if one fails"
      : `Deploys go on if ${number(tolerance)} ${tolerance === 1 ? "fails" : "fail"}`;
  }
</script>

<Loaded query={cluster}>
  {#snippet children(figures)}
    {#if figures.stopped}<Notice
        tone="bad"
        text="This server has stopped taking part in the cluster."
        hint={figures.stopped}
      />{/if}
    <Stats
      stats={[
        {
          name: "Leader",
          value: figures.leader == null ? "None" : (servers.find(({ id }) => id === figures.leader)?.name ?? "…"),
          note: `Raft term ${number(figures.term)}`,
          tone: figures.leader == null ? "bad" : undefined,
        },
        {
          name: "Healthy servers",
          value: members.data ? `${servers.filter(({ healthy }) => healthy).length} of ${servers.length}` : "…",
          note: members.data && toleranceInWords(),
          tone: members.data && tolerance == null ? "bad" : undefined,
        },
        {
          name: "Connected targets",
          value: `${number(figures.targets_connected)} of ${number(figures.targets)}`,
          note:
            figures.targets > figures.targets_connected
              ? `${number(figures.targets - figures.targets_connected)} unreachable`
              : "None is unreachable",
        },
        { name: "State on disk", value: bytes(figures.state_bytes), note: plural(figures.events, "event") },
      ]}
    />
  {/snippet}
</Loaded>
{#if members.data?.advice}<Notice tone="idle" text={members.data.advice} />{/if}

<Card title="Servers">
  <Loaded query={members}>
    <Table label="Servers" columns={["Server", "Health", "Role", "Replication", "Disk", "Address", "Version"]}>
      {#each servers as server (server.id)}
        <tr>
          <th scope="row">{server.name}</th>
          <td>
            <Status state={server.healthy ? "healthy" : "unhealthy"} />
            {#if server.problem}<p class="small"><Sentence text={server.problem} begins /></p>{/if}
            {#if server.hint}<p class="muted small"><Sentence text={asSentence(server.hint)} /></p>{/if}
          </td>
          <td>{server.id === cluster.data?.leader ? "Leader" : words(server.state)}</td>
          <td class="nowrap">
            {server.applied == null
              ? "–"
              : server.applied === newest
                ? "Up to date"
                : `${number(newest - server.applied)} behind`}
          </td>
          <td class="nowrap">
            {server.content ? `${bytes(server.content.free_bytes)} free` : "–"}
            {#if server.content && server.content.level !== "normal"}<Status state={server.content.level} form="pill" />{/if}
            {#if server.content?.missing_replicas}<p class="muted small">
                {plural(server.content.missing_replicas, "missing replica")}
              </p>{/if}
          </td>
          <td class="muted nowrap">{server.api_address}</td>
          <td class="muted nowrap">{server.version}</td>
        </tr>
      {/each}
    </Table>
  </Loaded>
</Card>
