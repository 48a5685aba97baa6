<!-- A colored box for something that the reader must not miss. -->
<script lang="ts">
  import { Info, OctagonAlert, TriangleAlert } from "lucide";
  import type { Snippet } from "svelte";
  import Remedies from "../actions/Remedies.svelte";
  import type { Remedy } from "../api/types";
  import { asSentence } from "../text/format";
  import Icon from "./Icon.svelte";
  import Sentence from "./Sentence.svelte";
  import type { Tone } from "./states";

  interface Props {
    tone?: Tone;
    text: string;
    hint?: string | null;
    /** The hint as data. */
    remedies?: Remedy[];
    alert?: boolean;
    children?: Snippet;
  }
  let { tone = "warn", text, hint, remedies = [], alert = false, children }: Props = $props();
</script>

<div class="notice" data-tone={tone} role={alert ? "alert" : undefined}>
  <span class="row toned"><Icon icon={tone === "bad" ? OctagonAlert : tone === "warn" ? TriangleAlert : Info} /></span>
  <div class="text">
    <p class={{ strong: hint }}><Sentence {text} begins /></p>
    {#if remedies.length > 0}<Remedies {remedies} {hint} />{:else if hint}<p class="muted">
        <Sentence text={asSentence(hint)} />
      </p>{/if}
  </div>
  {@render children?.()}
</div>

<style>
  .notice {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    gap: 10px;
    padding: 10px 14px;
    border: 1px solid color-mix(in srgb, var(--fill) 30%, transparent);
    border-radius: 8px;
    background: var(--wash);
  }
  span {
    align-self: start;
    height: 1lh;
  }
  .text {
    flex: 1 1 200px;
    align-self: start;
  }
  .strong {
    font-weight: 540;
  }
</style>
