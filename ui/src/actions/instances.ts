// The actions that change where instances run. Each shows what would start and stop.
import { DatabaseZap, LogOut, Scaling, Tag } from "lucide";
import { api, body } from "../api/client";
import { administer } from "../api/permissions.svelte";
import type { Impact, ServiceHealth } from "../api/types";
import { type Action, flag, type Input } from "./action.svelte";

interface Call {
  params: { path: { name: string }; query: { dry_run: boolean } };
  headers?: Record<string, string>;
}

/** The dry run and the real run of one request about the resource `name`. */
function tryThenRun(
  name: string,
  done: string,
  send: (input: Input, call: Call) => Promise<Impact>,
): Pick<Action, "dryRun" | "run"> {
  return {
    dryRun: (input) => send(input, { params: { path: { name }, query: { dry_run: true } } }),
    async run(input, headers) {
      await send(input, { params: { path: { name }, query: { dry_run: false } }, headers });
      return { done };
    },
  };
}

const outage = { code: "outage", label: "Accept the outage" };
const outageFlag = ({ forced }: Input) => (forced ? ["--allow-outage"] : []);
const words = (text?: string) => text?.split(/\s+/) ?? [];

export const scale = (pipeline: string, environment: string, { name, wanted }: ServiceHealth): Action => ({
  label: "Scale",
  icon: Scaling,
  title: `Scale ${name} in ${environment}`,
  effect: "This starts or stops instances at once, without a release. The number holds until the one in `swell.toml` changes.",
  needs: { permission: "scale", pipeline, environment },
  reason: "optional",
  fields: [
    { name: "count", label: "Instances", placeholder: "1 to 1000", initial: `${wanted}`, required: true, pattern: "[0-9]{1,4}" },
  ],
  command: ({ texts }) => ["scale", pipeline, `${name}=${texts.count ?? ""}`, "--env", environment],
  ...tryThenRun(environment, `${name} is scaled.`, ({ texts, why, discards }, call) => {
    const instances = { [name]: Number(texts.count) };
    const request = { pipeline, instances, why, allow_data_loss: discards };
    return body(api.POST("/v1/environments/{name}/scale", { ...call, body: request }));
  }),
});

export const rebind = (pipeline: string, environment: string, service: string): Action => ({
  label: "Reset or confirm data",
  icon: DatabaseZap,
  title: `Reset or confirm the data of ${service} in ${environment}`,
  effect: "This starts a stopped instance on a target, with the data that is there or with none. It copies and deletes no data.",
  needs: administer,
  danger: true,
  reason: "optional",
  fields: [
    { name: "to", label: "Target", placeholder: "web-2", required: true },
    { name: "from", label: "Old target", placeholder: "Needed only if there are several" },
  ],
  choice: {
    label: "Data",
    options: [
      ["copied", "The target already has the current data"],
      ["empty", "Start without data"],
    ],
  },
  command({ texts, choice }) {
    const [verb, target] = choice === "empty" ? ["reset", "--to"] : ["confirm", "--on"];
    const targets = [...flag("--from", texts.from), ...flag(target, texts.to)];
    return ["data", verb, pipeline, "--env", environment, "--service", service, ...targets];
  },
  ...tryThenRun(environment, `${service} is bound to its target.`, ({ texts: { from, to = "" }, choice, why }, call) => {
    const data = choice === "empty" ? "empty" : "copied";
    return body(api.POST("/v1/environments/{name}/move", { ...call, body: { pipeline, service, from, to, data, why } }));
  }),
});

export const drain = (name: string): Action => ({
  label: "Drain",
  icon: LogOut,
  title: `Drain ${name}`,
  effect: `This stops the instances on ${name}, once their replacements serve. It stays drained until you uncordon it.`,
  needs: administer,
  danger: true,
  reason: "optional",
  force: outage,
  command: (input) => ["fleet", "drain", name, ...outageFlag(input)],
  ...tryThenRun(name, `${name} is being drained.`, ({ why, forced, discards }, call) =>
    body(api.POST("/v1/targets/{name}/drain", { ...call, body: { why, allow_outage: forced, allow_data_loss: discards } })),
  ),
});

export const relabel = (name: string): Action => ({
  label: "Relabel",
  icon: Tag,
  title: `Relabel ${name}`,
  effect: `This changes the labels of ${name}. Services start and stop there as their selectors say.`,
  needs: administer,
  force: outage,
  fields: [
    { name: "set", label: "Labels to set", placeholder: "role=db rack=7", pattern: "([^ =]+=[^ ]*( +|$))+" },
    { name: "remove", label: "Labels to remove", placeholder: "role rack" },
  ],
  command(input) {
    const removed = words(input.texts.remove).flatMap((label) => flag("--remove", label));
    return ["fleet", "label", name, ...words(input.texts.set), ...removed, ...outageFlag(input)];
  },
  ...tryThenRun(name, `${name} has its new labels.`, ({ texts, forced, discards }, call) => {
    const labels = Object.fromEntries(words(texts.set).map((label) => label.split(/=(.*)/, 2)));
    const request = { labels, remove: words(texts.remove), allow_outage: forced, allow_data_loss: discards };
    return body(api.POST("/v1/targets/{name}/relabel", { ...call, body: request }));
  }),
});
