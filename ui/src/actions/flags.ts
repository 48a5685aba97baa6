// The actions that change the feature flags of a deployment.
import { Plus, SlidersHorizontal, Trash2, Undo2 } from "lucide";
import { api } from "../api/client";
import type { Flag } from "../api/types";
import { neutralize } from "../text/neutralize";
import { type Action, type Field, flag, type Input } from "./action.svelte";

const path = "/v1/pipelines/{name}/flags/{flag}";

const options: [string, string][] = [
  ["on", "On"],
  ["off", "Off"],
  ["share", "On for a share of the users"],
  ["variants", "Variants with shares"],
];

const nameField: Field = {
  name: "name",
  label: "Name",
  placeholder: "Lower case, such as new-checkout",
  required: true,
  pattern: "[a-z0-9][a-z0-9_.\\-]*",
};

const valueFields = (share?: string, variants?: string): Field[] => [
  {
    name: "share",
    when: "share",
    label: "Share",
    placeholder: "10%",
    initial: share,
    required: true,
    pattern: "(100|\\d{1,2}(\\.\\d{1,2})?)%?",
  },
  {
    name: "variants",
    when: "variants",
    label: "Variants",
    placeholder: "blue=50%, green=50%",
    initial: variants,
    required: true,
    pattern: "[^=,]+=[^=,]+(,[^=,]+=[^=,]+)*",
  },
];

/** What the person has entered, as the request has it and as options of `swell flag set`. */
function valueOf({ choice, texts }: Input): { variants: Record<string, string>; words: string[] } {
  if (choice === "variants") {
    const pairs = texts.variants?.split(",").map((pair) => pair.split("=").map((part) => part.trim())) ?? [];
    return { variants: Object.fromEntries(pairs), words: pairs.flatMap((pair) => flag("--variant", pair.join("="))) };
  }
  const on = choice === "share" ? parseFloat(texts.share ?? "") || 0 : choice === "on" ? 100 : 0;
  return {
    variants: { on: `${on}%`, off: `${(100 - on).toFixed(2)}%` },
    words: choice === "share" ? ["--on", `${on}%`] : [`--${choice}`],
  };
}

const setting = (
  pipeline: string,
  environment: string,
  nameOf: (input: Input) => string,
): Pick<Action, "needs" | "reason" | "command" | "run"> => ({
  needs: { permission: "set-flag", pipeline, environment },
  reason: "optional",
  command: (input) => ["flag", "set", pipeline, nameOf(input), "--env", environment, ...valueOf(input).words],
  async run(input, headers) {
    const body = { environment, variants: valueOf(input).variants, why: input.why };
    await api.POST(path, { params: { path: { name: pipeline, flag: nameOf(input) } }, body, headers });
    return { done: `The flag ${nameOf(input)} is set.` };
  },
});

export const createFlag = (pipeline: string, environment: string): Action => ({
  label: "Create flag",
  icon: Plus,
  title: `Create a flag of ${pipeline} in ${environment}`,
  effect: "Services see the flag at once, without a deploy. If a flag of this name exists, it gets the new value.",
  choice: { label: "Value", options, initial: "off" },
  fields: [nameField, ...valueFields()],
  ...setting(pipeline, environment, ({ texts }) => texts.name ?? "NAME"),
});

export function setFlag(pipeline: string, { name, environment, boolean, variants, summary }: Flag): Action {
  const initial = !boolean ? "variants" : variants.on === "100%" ? "on" : variants.on === "0%" ? "off" : "share";
  // The names of variants are keys, which `neutralizeAll` leaves alone.
  const listed = neutralize(
    Object.entries(variants)
      .map((pair) => pair.join("="))
      .join(", "),
  );
  return {
    label: "Set",
    icon: SlidersHorizontal,
    title: `Set ${name} in ${environment}`,
    effect: `The flag is now ${summary}. Services see the new value at once, without a deploy.`,
    choice: { label: "Value", options, initial },
    fields: valueFields(initial === "share" ? variants.on : undefined, boolean ? undefined : listed),
    ...setting(pipeline, environment, () => name),
  };
}

export const undoFlag = (pipeline: string, { name, environment, summary, undo }: Flag): Action => ({
  label: "Undo",
  icon: Undo2,
  title: `Undo the last change of ${name}`,
  effect: `The flag goes from ${summary} back to ${undo} in ${environment}. Services see that at once.`,
  needs: { permission: "set-flag", pipeline, environment },
  reason: "optional",
  command: () => ["flag", "undo", pipeline, name, "--env", environment],
  async run({ why }, headers) {
    const params = { path: { name: pipeline, flag: name } };
    await api.POST(path, { params, body: { environment, operation: "undo", why }, headers });
    return { done: `The last change of ${name} is undone.` };
  },
});

export const removeFlag = (pipeline: string, { name, environment }: Flag): Action => ({
  label: "Remove",
  icon: Trash2,
  title: `Remove ${name} from ${environment}`,
  effect: "Services then use the default in their code. `swell flag undo` brings the flag back.",
  needs: { permission: "set-flag", pipeline, environment },
  danger: true,
  reason: "optional",
  command: () => ["flag", "rm", pipeline, name, "--env", environment],
  async run({ why }, headers) {
    const params = { path: { name: pipeline, flag: name } };
    await api.POST(path, { params, body: { environment, operation: "remove", why }, headers });
    return { done: `The flag ${name} is removed.` };
  },
});
