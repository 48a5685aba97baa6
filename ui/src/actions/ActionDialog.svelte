<!-- Shows what an action will do and the command that does the same, and then carries it out. -->
<script lang="ts">
  import { Problem } from "../api/client";
  import { live } from "../api/live.svelte";
  import type { Plan } from "../api/types";
  import Command from "../components/Command.svelte";
  import Dialog from "../components/Dialog.svelte";
  import ProblemNotice from "../components/ProblemNotice.svelte";
  import Sentence from "../components/Sentence.svelte";
  import { router } from "../shell/router.svelte";
  import { shellLine } from "../text/format";
  import { neutralize } from "../text/neutralize";
  import { type Action, actions, flag } from "./action.svelte";
  import PlanChoice from "./PlanChoice.svelte";

  let { action, close }: { action: Action; close: () => void } = $props();

  let why = $state("");
  let text = $state("");
  let checked = $state(false);
  let plan = $state.raw<Plan>();
  let planChoice = $state<PlanChoice>();
  let busy = $state(false);
  let problem = $state.raw<Problem>();
  let revealed = $state<string>();

  const entered = (value: string) => neutralize(value.trim()) || undefined;
  const input = $derived({ why: entered(why), text: entered(text), checked, plan });
  const needsReason = $derived(action.reason === "required" || (checked && action.option?.needsReason));
  const command = $derived(shellLine(["swell", ...action.command(input), ...flag("--why", input.why)]));
  const ready = $derived(!busy && (!action.plan || plan !== undefined));

  /** The request whose outcome is unknown. Repeating it under the same key cannot do the action twice. */
  let unanswered: { command: string; key: string } | undefined;

  async function submit(event: SubmitEvent) {
    event.preventDefault();
    if (!ready) return;
    if (unanswered?.command !== command) unanswered = { command, key: crypto.getRandomValues(new Uint32Array(4)).join("-") };
    busy = true;
    problem = undefined;
    try {
      const outcome = await action.run(input, { "Idempotency-Key": unanswered.key });
      actions.confirm(outcome.done);
      live.announce();
      revealed = outcome.revealed;
      if (outcome.go) router.go(outcome.go);
      if (revealed === undefined) close();
    } catch (error) {
      problem = Problem.from(error);
      if (!problem.retryable) {
        unanswered = undefined;
        planChoice?.refresh();
      }
    }
    busy = false;
  }
</script>

<Dialog title={action.title} {close}>
  {#if revealed !== undefined}
    <div class="body stack"><Command line={revealed} kind="value" /></div>
    <div class="bottom row"><button class="button" onclick={close} {@attach (button) => button.focus()}>Done</button></div>
  {:else}
    <form onsubmit={submit}>
      <div class="body stack">
        <p><Sentence text={action.effect} /></p>
        {#if action.plan}
          <PlanChoice request={action.plan} onplan={(shown) => (plan = shown)} bind:this={planChoice} />
        {/if}
        {#if action.field}
          <label class="field">
            {action.field.label} <input data-first placeholder={action.field.placeholder} bind:value={text} />
          </label>
        {/if}
        {#if action.option}<label class="row"><input type="checkbox" bind:checked /> {action.option.label}</label>{/if}
        {#if action.reason}
          <label class="field">
            Reason
            <input
              data-first
              required={needsReason}
              maxlength="500"
              placeholder="{needsReason ? 'Required' : 'Optional'}. It is recorded in the event log."
              bind:value={why}
            />
          </label>
        {/if}
        <div class="stack tight">
          <p class="muted small">The same from a terminal</p>
          <Command line={command} />
        </div>
        {#if problem}<div {@attach (notice) => notice.scrollIntoView({ block: "center" })}><ProblemNotice {problem} /></div>{/if}
      </div>
      <div class="bottom row">
        <button type="button" class="button" onclick={close}>Cancel</button>
        <button class={["button", action.danger ? "danger" : "primary"]} data-first aria-disabled={!ready}>{action.label}</button>
      </div>
    </form>
  {/if}
</Dialog>

<style>
  .body {
    gap: 14px;
    padding: 16px 20px 20px;
  }
  .bottom {
    position: sticky;
    bottom: 0;
    justify-content: end;
    padding: 12px 20px;
    border-top: 1px solid var(--line);
    background: var(--page);
  }
</style>
