<!-- Stands at every address that has no page. -->
<script lang="ts">
  import { SearchX } from "lucide";
  import Empty from "../components/Empty.svelte";
  import Page from "../components/Page.svelte";
</script>

<Page title="Page not found">
  <div class="surface">
    <Empty
      icon={SearchX}
      title="There is no page at this address"
      text="Press Ctrl-K to find a pipeline, build, rollout or target."
    >
      <a class="button" href="/">Go to the overview</a>
    </Empty>
  </div>
</Page>
