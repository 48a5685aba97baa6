<!-- Shows a commit on one line: its hash, its subject and its author. -->
<script lang="ts">
  import { GitCommitHorizontal } from "lucide";
  import { commitOf } from "../api/commits.svelte";
  import { shortHash } from "../text/format";
  import Icon from "./Icon.svelte";

  interface Props {
    pipeline: string;
    id: string;
    author?: boolean;
    /** Whether only an uploader names this commit. Its subject and author are then not shown. */
    claimed?: boolean;
  }
  let { pipeline, id, author = true, claimed = false }: Props = $props();

  const commit = $derived(claimed ? undefined : commitOf(pipeline, id));
</script>

<span class="row muted">
  <Icon icon={GitCommitHorizontal} size={15} />
  <span class="mono nowrap">{shortHash(id)}</span>
  {#if claimed}
    <span class="truncate">claimed by an upload</span>
  {:else if commit}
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
