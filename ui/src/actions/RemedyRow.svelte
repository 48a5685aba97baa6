<!-- One remedy: its sentence, and a button that carries it out or else copies its command. -->
<script lang="ts">
  import { api } from "../api/client";
  import { query } from "../api/query.svelte";
  import type { Remedy } from "../api/types";
  import CopyButton from "../components/CopyButton.svelte";
  import Sentence from "../components/Sentence.svelte";
  import { asSentence } from "../text/format";
  import ActionButton from "./ActionButton.svelte";
  import { actionOf, onRollout, onTask } from "./remedies";

  let { remedy, isAlternative }: { remedy: Remedy; isAlternative: boolean } = $props();

  let row: HTMLElement;
  const name = $derived(remedy.button?.action ?? "");
  const id = $derived(remedy.button?.id ?? "");
  const rollout = query(() => (name in onRollout ? api.GET("/v1/rollouts/{id}", { params: { path: { id } } }) : undefined), {
    on: ({ subject }) => subject === `rollout/${id}`,
  });
  const task = query(() => (name in onTask ? api.GET("/v1/tasks/{id}", { params: { path: { id } } }) : undefined));
  const action = $derived(remedy.button && actionOf(remedy.button, rollout.data, task.data));
  const shownIn = () => [...row.querySelectorAll("code")].find((code) => code.textContent === remedy.command);
</script>

<li bind:this={row}>
  <p class="muted"><Sentence text={asSentence(isAlternative ? `or ${remedy.text}` : remedy.text)} /></p>
  {#if action}
    <ActionButton {action} small />
  {:else if remedy.command}
    <CopyButton text={remedy.command} label="Copy command" {shownIn} />
  {/if}
</li>

<style>
  li {
    display: flex;
    align-items: center;
    justify-content: space-between;
    gap: 10px;
  }
</style>
