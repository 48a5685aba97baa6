<!-- Explains why a release fails on a target, with the end of its output. -->
<script lang="ts">
  import type { FailedTarget } from "../api/types";
  import Output from "../logs/Output.svelte";
  import { asSentence } from "../text/format";
  import Sentence from "./Sentence.svelte";

  let { failure }: { failure: FailedTarget } = $props();
</script>

<div class="stack tight">
  <p><Sentence text={failure.reason} begins /></p>
  {#if failure.probe}<p class="muted">Last probe: <Sentence text={failure.probe} /></p>{/if}
  {#if failure.output}<Output text={failure.output} />{/if}
  <p class="muted"><Sentence text={asSentence(failure.hint)} /></p>
</div>
