<!-- Shows the answer to a query, or else that it is loading, has failed or is forbidden. -->
<script lang="ts" generics="Data">
  import { Lock, SearchX } from "lucide";
  import type { Snippet } from "svelte";
  import { Problem } from "../api/client";
  import { live } from "../api/live.svelte";
  import type { Query } from "../api/query.svelte";
  import Empty from "./Empty.svelte";
  import ProblemNotice from "./ProblemNotice.svelte";

  let { query, children }: { query: Query<Data>; children: Snippet<[Data]> } = $props();

  const { data, problem } = $derived(query);
  const undrawable = new Problem(0, "This part of the page cannot be shown.", "The `swell` command shows the same data.");
</script>

{#if problem?.status === 403}
  <Empty icon={Lock} title="You may not see this" text={problem.detail} hint={problem.hint} />
{:else if problem?.status === 404}
  <Empty icon={SearchX} title="Not found" text={problem.detail} hint={problem.hint} />
{:else}
  <!-- While the connection is broken, one banner speaks for all data that is already shown. -->
  {#if problem && (data === undefined || !live.staleSince)}
    <div class="problem"><ProblemNotice {problem} retry={() => query.refetch()} /></div>
  {/if}
  {#if data !== undefined}
    <svelte:boundary onerror={(error) => console.error(error)}>
      {@render children(data)}
      {#snippet failed(_, retry)}
        <div class="problem"><ProblemNotice problem={undrawable} {retry} /></div>
      {/snippet}
    </svelte:boundary>
  {:else if !problem}
    <div class="loading stack padded" role="status" aria-label="Loading" aria-busy="true"><i></i><i></i><i></i></div>
  {/if}
{/if}

<style>
  :global(section) > .problem {
    padding: 16px;
  }
  .loading {
    animation: appear 0.3s 0.15s backwards;
  }
  i {
    width: 70%;
    height: 12px;
    border-radius: 6px;
    background: var(--line);
  }
  i:first-child {
    width: 35%;
  }
  i:last-child {
    width: 55%;
  }
  @keyframes appear {
    from {
      opacity: 0;
    }
  }
</style>
