// The actions on environments, targets, gateways and secrets.
import { Ban, CircleCheck, Eye, ShieldOff, Snowflake, Sun, Trash2, UserX } from "lucide";
import { api, body } from "../api/client";
import { administer } from "../api/permissions.svelte";
import { fromBase64, pipelineOf } from "../text/format";
import { type Action, flag } from "./action.svelte";

export const freeze = (name: string): Action => ({
  label: "Freeze",
  icon: Snowflake,
  title: `Freeze ${name}`,
  effect: `This forbids deploys to ${name} until it is unfrozen. Rollbacks stay possible. Whoever tries to deploy sees why.`,
  needs: administer,
  reason: "required",
  command: () => ["env", "freeze", name],
  async run({ why = "" }, headers) {
    await api.POST("/v1/environments/{name}/freeze", { params: { path: { name } }, body: { why }, headers });
    return { done: `${name} is frozen.` };
  },
});

export const unfreeze = (name: string): Action => ({
  label: "Unfreeze",
  icon: Sun,
  title: `Unfreeze ${name}`,
  effect: `This allows deploys to ${name} again. Rollouts that wait for the end of the freeze start at once.`,
  needs: administer,
  command: () => ["env", "unfreeze", name],
  async run(_, headers) {
    await api.POST("/v1/environments/{name}/unfreeze", { params: { path: { name } }, headers });
    return { done: `${name} takes deploys again.` };
  },
});

export const clearQuarantine = (name: string, release: string): Action => ({
  label: "Clear quarantine",
  icon: ShieldOff,
  title: `Clear the quarantine of ${release}`,
  effect: `${release} was rolled back in ${name}. This allows it to be deployed there again, but does not deploy it.`,
  needs: { permission: "lift-quarantine", pipeline: pipelineOf(release), environment: name },
  command: () => ["env", "unquarantine", name, release],
  async run(_, headers) {
    await api.POST("/v1/environments/{name}/quarantine/{release}/clear", { params: { path: { name, release } }, headers });
    return { done: `${release} may be deployed to ${name} again.` };
  },
});

export const cordon = (name: string): Action => ({
  label: "Cordon",
  icon: Ban,
  title: `Cordon ${name}`,
  effect: `This excludes ${name} from rollouts, and from traffic while other targets serve. Its instances keep running.`,
  needs: administer,
  reason: "required",
  command: () => ["fleet", "cordon", name],
  async run({ why = "" }, headers) {
    await api.POST("/v1/targets/{name}/cordon", { params: { path: { name } }, body: { why }, headers });
    return { done: `${name} is cordoned.` };
  },
});

export const uncordon = (name: string): Action => ({
  label: "Uncordon",
  icon: CircleCheck,
  title: `Uncordon ${name}`,
  effect: `This includes ${name} in rollouts and traffic again.`,
  needs: administer,
  command: () => ["fleet", "uncordon", name],
  async run(_, headers) {
    await api.POST("/v1/targets/{name}/uncordon", { params: { path: { name } }, headers });
    return { done: `${name} is back in service.` };
  },
});

export const removeGateway = (gateway: string): Action => ({
  label: "Remove",
  icon: Trash2,
  title: `Remove gateway ${gateway}`,
  effect: `Nothing will wait for ${gateway} or report it as lost. It returns if it connects again, unless you revoke its token.`,
  needs: administer,
  command: () => ["gateway", "rm", gateway],
  async run(_, headers) {
    await api.DELETE("/v1/gateways/{gateway}", { params: { path: { gateway } }, headers });
    return { done: `${gateway} is removed.` };
  },
});

export const removePerson = (person: string): Action => ({
  label: "Remove",
  icon: UserX,
  title: `Remove ${person}`,
  effect: "This revokes the person's sign-ins, tokens and grants. They can sign in again unless the provider refuses them.",
  needs: administer,
  danger: true,
  reason: "optional",
  command: () => ["person", "rm", person],
  async run({ why }, headers) {
    await api.POST("/v1/people/{person}/remove", { params: { path: { person } }, body: { why }, headers });
    return { done: `${person} is removed.` };
  },
});

export const reveal = (name: string, pipeline?: string | null, environment?: string | null): Action => ({
  label: "Reveal",
  icon: Eye,
  title: `Reveal ${name}${environment ? ` for ${environment}` : ""}`,
  effect: "This shows the current value on your screen. The audit log records that you read it.",
  needs: pipeline ? { permission: "manage-secrets", pipeline } : administer,
  reason: "optional",
  command: () => [
    "secret",
    "reveal",
    name,
    ...(pipeline ? ["--pipeline", pipeline] : ["--shared"]),
    ...flag("--env", environment),
  ],
  async run({ why }, headers) {
    const request = { params: { path: { name } }, body: { pipeline, environment, why }, headers };
    const { value_base64 } = await body(api.POST("/v1/secrets/{name}/reveal", request));
    try {
      return { revealed: new TextDecoder("utf-8", { fatal: true }).decode(fromBase64(value_base64)) };
    } catch {
      return { revealed: value_base64, done: "The value is not text, so it is shown in base64." };
    }
  },
});
