<!-- Links to the page of what an event is about, if that has a page. -->
<script lang="ts">
  import type { ServerEvent } from "../api/types";
  import { to } from "../shell/router.svelte";
  import { pipelineOf } from "../text/format";

  let { event }: { event: ServerEvent } = $props();

  const pages: Record<string, ((name: string) => string) | undefined> = {
    build: to.build,
    rollout: to.rollout,
    task: to.task,
    pipeline: to.pipeline,
    target: to.target,
    team: to.team,
    release: (id) => to.pipeline(pipelineOf(id)),
    environment: (name) => (event.pipeline ? to.deployment(event.pipeline, name) : "/ui/environments"),
    secret: () => "/ui/secrets",
    runner: () => "/ui/cluster",
    server: () => "/ui/cluster",
  };
  const [kind, name] = $derived(event.subject.split("/"));
  const href = $derived(event.kind.endsWith(".removed") ? undefined : pages[kind]?.(name));
</script>

{#if href}<a class="link truncate" {href}>{name}</a>{/if}
