// The actions on teams, their grants and their service accounts.
import { ArrowRightLeft, KeyRound, Plus, SlidersHorizontal, Trash2 } from "lucide";
import { api, body } from "../api/client";
import { administer } from "../api/permissions.svelte";
import type { Grant } from "../api/types";
import { to } from "../shell/router.svelte";
import { type Action, type Field, flag, type Input } from "./action.svelte";

const listOf = (text = "") => text.split(/[ ,]+/).filter(Boolean);
const flags = (name: string, text?: string) => listOf(text).flatMap((value) => flag(name, value));
const manageMembers = (team: string) => ({ permission: "manage-members", team });

const roleChoice: Action["choice"] = {
  label: "Role",
  options: [
    ["viewer", "Viewer: reads status, code and build logs"],
    ["developer", "Developer: also pushes and deploys"],
    ["operator", "Operator: also steers protected environments"],
    ["owner", "Owner: also manages the team"],
  ],
  initial: "developer",
};

const allowanceFields: Field[] = [
  { name: "environments", label: "Environments", placeholder: "staging production" },
  { name: "domains", label: "Domains", placeholder: "pay.example.com" },
  { name: "sources", label: "Remote repositories and images", placeholder: "https://git.example.com/payments" },
];

const allowanceOf = ({ texts }: Input) => ({
  environments: listOf(texts.environments),
  domains: listOf(texts.domains),
  sources: listOf(texts.sources),
});

const allowanceFlags = ({ texts }: Input) => [
  ...flags("--env", texts.environments),
  ...flags("--domain", texts.domains),
  ...flags("--source", texts.sources),
];

export const createTeam: Action = {
  label: "Create team",
  icon: Plus,
  title: "Create a team",
  effect: "Its owner can then add members, pipelines and secrets. The team can use only what you list here.",
  needs: administer,
  fields: [
    { name: "name", label: "Name", placeholder: "payments", required: true },
    { name: "owner", label: "Owner", placeholder: "ada@example.com, or group:payments-leads" },
    ...allowanceFields,
  ],
  command: (input) => [
    "team",
    "create",
    input.texts.name ?? "NAME",
    ...flag("--owner", input.texts.owner),
    ...allowanceFlags(input),
  ],
  async run(input, headers) {
    const { name = "", owner } = input.texts;
    await api.POST("/v1/teams", { body: { name, owners: owner ? [owner] : [], allow: allowanceOf(input) }, headers });
    return { go: to.team(name) };
  },
};

export const editTeam = (name: string): Action => ({
  label: "Change",
  icon: SlidersHorizontal,
  title: `Change what ${name} may use`,
  effect: "This applies to later deploys, domains and pipelines. What is deployed keeps running.",
  needs: administer,
  fields: allowanceFields,
  choice: {
    label: "Change",
    options: [
      ["allow", "Allow these"],
      ["deny", "No longer allow these"],
    ],
    initial: "allow",
  },
  command: (input) => ["team", input.choice, name, ...allowanceFlags(input)],
  async run(input, headers) {
    await api.POST("/v1/teams/{name}/edit", {
      params: { path: { name } },
      body: { [input.choice]: allowanceOf(input) },
      headers,
    });
    return { done: `Team ${name} is changed.` };
  },
});

export const removeTeam = (name: string): Action => ({
  label: "Remove team",
  icon: Trash2,
  title: `Remove team ${name}`,
  effect: "This removes the team with its grants and service accounts. The team must own nothing.",
  needs: administer,
  danger: true,
  command: () => ["team", "rm", name],
  async run(_, headers) {
    await api.DELETE("/v1/teams/{name}", { params: { path: { name } }, headers });
    return { go: "/ui/teams", done: `Team ${name} is removed.` };
  },
});

export const transfer = (name: string): Action => ({
  label: "Transfer pipeline",
  icon: ArrowRightLeft,
  title: `Transfer a pipeline to ${name}`,
  effect: "Its present team loses access. Its hosted repository moves too, unless other pipelines build it.",
  needs: administer,
  fields: [{ name: "pipeline", label: "Pipeline", placeholder: "checkout", required: true }],
  command: ({ texts }) => ["team", "transfer", name, ...flag("--pipeline", texts.pipeline)],
  async run({ texts: { pipeline } }, headers) {
    await api.POST("/v1/teams/{name}/transfer", { params: { path: { name } }, body: { pipeline }, headers });
    return { done: `${pipeline} belongs to ${name}.` };
  },
});

const scopeOf = (team: string, pipeline?: string | null) => (pipeline ? { pipeline } : { team });
const scopeFlag = (team: string, pipeline?: string | null) => (pipeline ? flag("--pipeline", pipeline) : ["--team", team]);

export const addGrant = (team: string): Action => ({
  label: "Add member",
  icon: Plus,
  title: `Add a member to ${team}`,
  effect: "The role applies at once. A member whose role is limited to some environments is a viewer elsewhere.",
  needs: manageMembers(team),
  fields: [
    {
      name: "grantee",
      label: "Person, group or service account",
      placeholder: `ada@example.com, group:backend or ${team}/ci`,
      required: true,
    },
    { name: "pipeline", label: "Only on this pipeline", placeholder: "All of the team's pipelines" },
    { name: "environments", label: "Only in these environments", placeholder: "All environments" },
  ],
  choice: roleChoice,
  command: ({ texts, choice }) => [
    "grant",
    "add",
    texts.grantee ?? "NAME",
    choice,
    ...scopeFlag(team, texts.pipeline),
    ...flags("--env", texts.environments),
  ],
  async run({ texts: { grantee = "", pipeline, environments }, choice }, headers) {
    const grant = { grantee, role: choice as Grant["role"], scope: scopeOf(team, pipeline), environments: listOf(environments) };
    await api.POST("/v1/grants", { body: grant, headers });
    return { done: `${grantee} has the role ${choice}.` };
  },
});

export const revokeGrant = (team: string, { grantee, role, pipeline }: Grant): Action => ({
  label: "Revoke",
  icon: Trash2,
  title: `Revoke the role ${role} of ${grantee}`,
  effect: "This applies at once, also to logs that are being followed. The member's other roles stay.",
  needs: { permission: "manage-members", ...scopeOf(team, pipeline) },
  danger: true,
  command: () => ["grant", "rm", grantee, role, ...scopeFlag(team, pipeline)],
  async run(_, headers) {
    await api.POST("/v1/grants/revoke", { body: { grantee, role, scope: scopeOf(team, pipeline) }, headers });
    return { done: `${grantee} no longer has the role ${role}.` };
  },
});

export const createAccount = (team: string): Action => ({
  label: "Create service account",
  icon: Plus,
  title: `Create a service account of ${team}`,
  effect: "A service account is the identity of a program. It cannot approve a rollout or manage members.",
  needs: manageMembers(team),
  fields: [{ name: "name", label: "Name", placeholder: "ci", required: true }],
  choice: roleChoice,
  command: ({ texts, choice }) => ["service-account", "create", `${team}/${texts.name ?? "NAME"}`, "--role", choice],
  async run({ texts: { name = "" }, choice }, headers) {
    const account = { name, role: choice as Grant["role"] };
    await api.POST("/v1/teams/{name}/service-accounts", { params: { path: { name: team } }, body: account, headers });
    return { done: `${team}/${name} is created. It needs a token.` };
  },
});

export const createToken = (team: string, name: string): Action => ({
  label: "Create token",
  icon: KeyRound,
  title: `Create a token for ${name}`,
  effect: "The token is shown only once. Earlier tokens stay valid.",
  needs: manageMembers(team),
  command: () => ["token", "create", name, "--role", "service"],
  async run(_, headers) {
    const { token } = await body(api.POST("/v1/tokens", { body: { name, role: "service" }, headers }));
    return { revealed: token ?? undefined };
  },
});

export const removeAccount = (team: string, name: string): Action => ({
  label: "Remove",
  icon: Trash2,
  title: `Remove ${name}`,
  effect: "This removes the service account with its roles, and revokes its tokens.",
  needs: manageMembers(team),
  danger: true,
  command: () => ["service-account", "rm", name],
  async run(_, headers) {
    const path = { name: team, account: name.slice(team.length + 1) };
    await api.DELETE("/v1/teams/{name}/service-accounts/{account}", { params: { path }, headers });
    return { done: `${name} is removed.` };
  },
});
