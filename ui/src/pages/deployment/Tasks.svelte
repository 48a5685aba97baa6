<!-- Lists the schedules of a deployment's tasks, and their newest runs. -->
<script lang="ts">
  import ActionButton from "../../actions/ActionButton.svelte";
  import { runNow } from "../../actions/tasks";
  import { api } from "../../api/client";
  import { affecting, query, slowPoll } from "../../api/query.svelte";
  import Card from "../../components/Card.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Sentence from "../../components/Sentence.svelte";
  import TaskRuns from "../../components/TaskRuns.svelte";
  import { fullTime } from "../../text/format";

  let { pipeline, environment }: { pipeline: string; environment: string } = $props();

  const tasks = query(
    () => api.GET("/v1/pipelines/{name}/tasks", { params: { path: { name: pipeline }, query: { environment } } }),
    {
      on: (event) => affecting(pipeline, event),
      every: ({ items }) => items.some(({ ended }) => !ended) && slowPoll,
    },
  );
</script>

<Card title="Tasks">
  <Loaded query={tasks}>
    {#snippet children({ items, schedules })}
      {#if schedules.length > 0}
        <ul class="rows" aria-label="Schedules">
          {#each schedules as { name, cron, time_zone, next_at, waits_for } (name)}
            <li class="row wrap">
              <div class="schedule">
                <p><strong>{name}</strong> <span class="muted small"><code>{cron}</code> in {time_zone}</span></p>
                <p class="muted small">
                  {#if waits_for}
                    Next run: when {waits_for} has ended
                  {:else if next_at}
                    Next run: {fullTime(next_at)}
                  {:else}
                    No next run. Check the expression and the time zone.
                  {/if}
                </p>
              </div>
              <ActionButton action={runNow(pipeline, environment, name)} small />
            </li>
          {/each}
        </ul>
      {/if}
      {#if items.length > 0}
        <TaskRuns tasks={items} />
      {:else}
        <p class="padded muted">
          <Sentence text="No task has run here. Migrations, scheduled jobs and commands of `swell run` appear here." />
        </p>
      {/if}
    {/snippet}
  </Loaded>
</Card>

<style>
  ul {
    border-bottom: 1px solid var(--line);
  }
  .schedule {
    flex: 1 1 200px;
  }
</style>
