// The actions that add and remove domains, and turn the maintenance page on and off.
import { Play, Plus, Trash2, Wrench } from "lucide";
import { api } from "../api/client";
import { type Action, flag, type Input } from "./action.svelte";

export function addDomain(pipeline: string, environment: string, services: string[]): Action {
  const targetOf = ({ choice, texts }: Input) =>
    choice === "redirect" ? { redirect: texts.redirect } : { service: `${pipeline}/${environment}/${texts.service}` };
  return {
    label: "Add domain",
    icon: Plus,
    title: `Add a domain to ${pipeline} in ${environment}`,
    effect: "Gateways serve the name at once. If the cluster has ordered a certificate before, it orders one for this name too.",
    needs: { permission: "manage-domains", pipeline, environment },
    choice: {
      label: "Leads to",
      options: [
        ["service", "A service"],
        ["redirect", "Another domain"],
      ],
      initial: "service",
    },
    fields: [
      { name: "domain", label: "Domain", placeholder: "shop.example.com", required: true },
      { name: "service", when: "service", label: "Service", placeholder: "web", initial: services[0], required: true },
      { name: "redirect", when: "redirect", label: "Redirect to", placeholder: "example.com", required: true },
    ],
    command(input) {
      const { service, redirect } = targetOf(input);
      return ["domain", "add", input.texts.domain || "DOMAIN", ...(service ? [service] : flag("--redirect", redirect))];
    },
    async run(input, headers) {
      const domain = input.texts.domain ?? "";
      await api.POST("/v1/domains", { body: { domain, ...targetOf(input) }, headers });
      return { done: `The domain ${domain} is added.` };
    },
  };
}

/** A base domain has no service, and belongs to the cluster. */
function deploymentOf(service?: string | null) {
  const [pipeline, environment] = service?.split("/") ?? [];
  return { pipeline, environment };
}

export const removeDomain = (domain: string, service?: string | null): Action => ({
  label: "Remove domain",
  icon: Trash2,
  title: `Remove ${domain}`,
  effect: "Gateways stop serving the name at once. A certificate that was ordered with it is removed too.",
  needs: { permission: "manage-domains", ...deploymentOf(service) },
  danger: true,
  command: () => ["domain", "rm", domain],
  async run(_, headers) {
    await api.DELETE("/v1/domains/{domain}", { params: { path: { domain } }, headers });
    return { done: `The domain ${domain} is removed.` };
  },
});

const maintenancePath = "/v1/environments/{name}/deployments/{pipeline}/maintenance";

export const startMaintenance = (pipeline: string, name: string): Action => ({
  label: "Start maintenance",
  icon: Wrench,
  title: `Start maintenance of ${pipeline} in ${name}`,
  effect: "All users get a page with status 503. Instances and tasks keep running, and a canary pauses.",
  needs: { permission: "set-maintenance", pipeline, environment: name },
  danger: true,
  fields: [{ name: "message", label: "Message for users", placeholder: "We are back at 14:00 UTC." }],
  command: ({ texts }) => ["maintenance", "on", pipeline, "--env", name, ...flag("--message", texts.message)],
  async run({ texts }, headers) {
    const body = { message: texts.message || undefined };
    await api.POST(maintenancePath, { params: { path: { name, pipeline } }, body, headers });
    return { done: `Users of ${pipeline} in ${name} get the maintenance page.` };
  },
});

export const endMaintenance = (pipeline: string, name: string): Action => ({
  label: "End maintenance",
  icon: Play,
  title: `End maintenance of ${pipeline} in ${name}`,
  effect: "Users reach the services again.",
  needs: { permission: "set-maintenance", pipeline, environment: name },
  command: () => ["maintenance", "off", pipeline, "--env", name],
  async run(_, headers) {
    await api.DELETE(maintenancePath, { params: { path: { name, pipeline } }, headers });
    return { done: `Users reach ${pipeline} in ${name} again.` };
  },
});
