<!-- Shows what an action will do and the command that does the same, and then carries it out. -->
<script lang="ts">
  import { Problem } from "../api/client";
  import { live } from "../api/live.svelte";
  import type { Impact, Plan } from "../api/types";
  import Command from "../components/Command.svelte";
  import Dialog from "../components/Dialog.svelte";
  import Notice from "../components/Notice.svelte";
  import ProblemNotice from "../components/ProblemNotice.svelte";
  import Sentence from "../components/Sentence.svelte";
  import { router } from "../shell/router.svelte";
  import { shellLine } from "../text/format";
  import { neutralize } from "../text/neutralize";
  import { type Action, actions, type Field, flag } from "./action.svelte";
  import ChangeSummary from "./ChangeSummary.svelte";
  import PlanChoice from "./PlanChoice.svelte";

  let { action, close }: { action: Action; close: () => void } = $props();

  let why = $state("");
  let choice = $derived(action.choice?.initial ?? "");
  let typed = $state<Record<string, string>>({});
  let checked = $state(false);
  let urgent = $state(false);
  let insisted = $state(false);
  /** The release and environment for which the server has asked for force. */
  let refused = $state<string>();
  /** The release and environment for which the server has asked for the choice. */
  let asked = $state<string>();
  /** The release and environment for which the server has named a database file at risk. */
  let atRisk = $state<string>();
  let acceptsLoss = $state(false);
  let plan = $state.raw<Plan>();
  let planChoice = $state<PlanChoice>();
  let busy = $state(false);
  let reviewed = $state(false);
  let problem = $state.raw<Problem>();
  let revealed = $state<string>();
  /** The consequences that the person has been shown, and the command that has them. */
  let tried = $state.raw<{ command: string; impact: Impact }>();

  const entered = (value: string) => neutralize(value.trim()) || undefined;
  const textOf = ({ name, initial = "" }: Field) => typed[name] ?? initial;
  const fields = $derived(action.fields?.filter(({ when }) => !when || when === choice) ?? []);
  const texts = $derived(Object.fromEntries(fields.map((field) => [field.name, entered(textOf(field))])));
  const goal = $derived(`${plan?.release} ${plan?.environment}`);
  const forced = $derived(insisted && refused === goal);
  const discards = $derived(acceptsLoss && atRisk === goal);
  const offersChoice = $derived(!action.choice?.code || asked === goal);
  const input = $derived({
    why: entered(why),
    choice: offersChoice ? choice : "",
    texts,
    checked,
    forced,
    urgent,
    discards,
    plan,
  });
  const needsReason = $derived(action.reason === "required" || forced || urgent || (checked && action.option?.needsReason));
  const lossFlag = $derived(discards ? ["--allow-data-loss"] : []);
  const command = $derived(shellLine(["swell", ...action.command(input), ...lossFlag, ...flag("--why", input.why)]));
  const ready = $derived(!busy && (!action.plan || plan !== undefined) && (!action.review || reviewed));

  /** The request whose outcome is unknown. Repeating it under the same key cannot do the action twice. */
  let unanswered: { command: string; key: string } | undefined;

  async function submit(event: SubmitEvent) {
    event.preventDefault();
    if (!ready) return;
    if (unanswered?.command !== command) unanswered = { command, key: crypto.getRandomValues(new Uint32Array(4)).join("-") };
    // The dialog may be closed, and its action gone, by the time the server refuses.
    const [forceCode, attempted] = [action.force?.code, goal];
    const choiceCode = action.choice?.code;
    busy = true;
    problem = undefined;
    try {
      if (action.dryRun && tried?.command !== command) {
        tried = { command, impact: await action.dryRun(input) };
        if (tried.impact.consequences.some(({ destructive }) => destructive)) {
          busy = false;
          return;
        }
      }
      const outcome = await action.run(input, { "Idempotency-Key": unanswered.key });
      actions.confirm(outcome.done);
      live.announce();
      revealed = outcome.revealed;
      if (outcome.go) router.go(outcome.go);
      if (revealed === undefined) close();
    } catch (error) {
      problem = Problem.from(error);
      if (forceCode && problem.code === forceCode) [refused, insisted] = [attempted, false];
      if (problem.code === "data_at_risk") [atRisk, acceptsLoss] = [attempted, false];
      if (choiceCode && problem.code === choiceCode) asked = attempted;
      if (!problem.retryable) {
        unanswered = undefined;
        planChoice?.refresh();
      }
    }
    busy = false;
  }
</script>

{#snippet entry(field: Field)}
  <label class="field">
    {field.label}
    <input
      data-first
      placeholder={field.placeholder}
      required={field.required}
      pattern={field.pattern}
      bind:value={() => textOf(field), (text) => (typed[field.name] = text)}
    />
  </label>
{/snippet}

<Dialog title={action.title} {close}>
  {#if revealed !== undefined}
    <div class="body stack"><Command line={revealed} kind="value" /></div>
    <div class="bottom row"><button class="button" onclick={close} {@attach (button) => button.focus()}>Done</button></div>
  {:else}
    <form onsubmit={submit}>
      <div class="body stack">
        <p><Sentence text={action.effect} /></p>
        {#if action.plan}
          <PlanChoice
            request={action.plan}
            keepsSecrets={!!action.plan.rollback && checked}
            onplan={(shown) => (plan = shown)}
            bind:this={planChoice}
          />
        {/if}
        {#if action.review}<ChangeSummary rollout={action.review} onshown={() => (reviewed = true)} />{/if}
        {#each fields.filter(({ when }) => !when) as field (field.name)}{@render entry(field)}{/each}
        {#if action.choice && offersChoice}
          <label class="field">
            {action.choice.label}
            <select data-first required bind:value={choice}>
              {#if !action.choice.initial}<option value="" disabled>Choose one</option>{/if}
              {#each action.choice.options as [value, label] (value)}<option {value}>{label}</option>{/each}
            </select>
          </label>
        {/if}
        {#each fields.filter(({ when }) => when) as field (field.name)}{@render entry(field)}{/each}
        {#if action.option}<label class="row"><input type="checkbox" bind:checked /> {action.option.label}</label>{/if}
        {#if action.urgent}<label class="row"><input type="checkbox" bind:checked={urgent} /> {action.urgent}</label>{/if}
        {#if action.force && refused === goal}
          <label class="row"><input type="checkbox" bind:checked={insisted} /> {action.force.label}</label>
        {/if}
        {#if atRisk === goal}
          <label class="row"><input type="checkbox" bind:checked={acceptsLoss} /> Discard the database file</label>
        {/if}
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
        {#if tried?.command === command && !busy}
          {#each tried.impact.consequences as { detail, destructive }, place (place)}
            <Notice tone={destructive ? undefined : "idle"} text={detail} />
          {/each}
          <p role="status">Nothing has changed yet. Choose {action.label} again to go ahead.</p>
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
