<!-- Lists the tests that failed in a build's last attempt. -->
<script lang="ts">
  import { api } from "../../api/client";
  import { query } from "../../api/query.svelte";
  import Card from "../../components/Card.svelte";
  import Few from "../../components/Few.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Output from "../../logs/Output.svelte";
  import { number } from "../../text/format";

  let { id }: { id: string } = $props();

  const tests = query(() => api.GET("/v1/builds/{id}/tests", { params: { path: { id } } }));
  const counts = $derived(tests.data?.counts);
  let opened = $state<number>();
</script>

<Card
  title="Failed tests"
  note={counts && `${number(counts.failed)} of ${number(counts.failed + counts.passed + counts.skipped)}`}
>
  <Loaded query={tests}>
    {#snippet children({ failures, counts })}
      <Few items={failures} most={3} total={counts.failed} noun="test">
        {#snippet children(shown)}
          <ul class="rows">
            {#each shown as test, place (place)}
              <li class="stack tight">
                <div class="row">
                  <p class="grow clamp"><strong>{test.name}</strong> <span class="tag">{test.class}</span></p>
                  {#if test.details}
                    <button
                      class="link small nowrap"
                      aria-expanded={opened === place}
                      onclick={() => (opened = opened === place ? undefined : place)}
                    >
                      Details
                    </button>
                  {/if}
                </div>
                <p class="muted small clamp">{test.message}</p>
                {#if opened === place}<Output text={test.details} />{/if}
              </li>
            {/each}
          </ul>
        {/snippet}
      </Few>
    {/snippet}
  </Loaded>
</Card>
