<!-- Follows what a deployment's services print, on all targets or on the one that the address names. -->
<script lang="ts">
  import { Lock, X } from "lucide";
  import { decision } from "../../api/permissions.svelte";
  import Card from "../../components/Card.svelte";
  import Empty from "../../components/Empty.svelte";
  import Icon from "../../components/Icon.svelte";
  import LogViewer from "../../logs/LogViewer.svelte";
  import { serviceLog } from "../../logs/sources";
  import { router } from "../../shell/router.svelte";
  import { isName } from "../../api/client";

  let { pipeline, environment }: { pipeline: string; environment: string } = $props();

  const answer = $derived(decision({ permission: "read-output", pipeline, environment }));
  const allowed = $derived(answer?.allowed);
  const target = $derived(isName(router.param("target")) ? router.param("target") : "");
  const log = $derived(allowed ? serviceLog(pipeline, environment, target) : undefined);

  $effect(() => log?.follow());
</script>

<div {@attach (card) => void (target && card.scrollIntoView())}>
  {#if log}
    <LogViewer {log} title="Service logs">
      {#snippet filters()}
        {#if target}
          <button class="button" title="Show all targets" onclick={() => router.setParams({ target: "" })}>
            Only {target}<Icon icon={X} size={14} />
          </button>
        {/if}
      {/snippet}
    </LogViewer>
  {:else if answer}
    <Card title="Service logs">
      <Empty icon={Lock} title="You may not see this" text={answer.refusal} />
    </Card>
  {/if}
</div>
