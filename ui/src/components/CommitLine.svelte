<!-- Shows a commit on one line: its hash, its subject and its author. -->
<script lang="ts">
  import { GitCommitHorizontal } from "lucide";
  import { commitOf } from "../api/commits.svelte";
  import { shortHash } from "../text/format";
  import Icon from "./Icon.svelte";

  let { pipeline, id, author = true }: { pipeline: string; id: string; author?: boolean } = $props();

  const commit = $derived(commitOf(pipeline, id));
</script>

<span class="row muted">
  <Icon icon={GitCommitHorizontal} size={15} />
  <span class="mono nowrap">{shortHash(id)}</span>
  {#if commit}
    <bdi class="subject truncate" title={commit.subject}>{commit.subject}</bdi>
    {#if author}<bdi class="author truncate">{commit.author}</bdi>{/if}
  {/if}
</span>

<style>
  .subject {
    color: var(--text);
  }
  .author {
    flex: none;
    max-width: 25%;
  }
  @media (max-width: 520px) {
    .author {
      display: none;
    }
  }
</style>
