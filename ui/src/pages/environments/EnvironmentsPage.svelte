<!-- Lists the environments. -->
<script lang="ts">
  import { Layers } from "lucide";
  import { api } from "../../api/client";
  import { Paging } from "../../api/paging.svelte";
  import { about, query } from "../../api/query.svelte";
  import Empty from "../../components/Empty.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Page from "../../components/Page.svelte";
  import Pager from "../../components/Pager.svelte";
  import EnvironmentCard from "./EnvironmentCard.svelte";

  const paging = new Paging();
  const environments = query(() => api.GET("/v1/environments", { params: { query: { limit: 8, cursor: paging.cursor } } }), {
    on: about("environment/", "target/"),
  });
</script>

<Page title="Environments">
  {#snippet subtitle()}Sets of targets, and the policy for changing them{/snippet}
  <Loaded query={environments}>
    {#snippet children({ items, next })}
      {#each items as environment (environment.name)}
        <EnvironmentCard {environment} />
      {:else}
        <div class="surface">
          <Empty
            icon={Layers}
            title="No environments yet"
            text="Releases are deployed to an environment. This creates one that has all targets."
            command="swell env create production"
          />
        </div>
      {/each}
      <Pager {paging} {next} />
    {/snippet}
  </Loaded>
</Page>
