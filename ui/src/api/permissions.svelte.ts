// Asks the server what this person may do. The dashboard itself knows nothing of roles.
import { createSubscriber } from "svelte/reactivity";
import { api, body } from "./client";
import { live } from "./live.svelte";
import type { ServerEvent } from "./types";

/** A permission on a team, a pipeline or a deployment, or else on the cluster. */
export interface Need {
  permission: string;
  team?: string;
  pipeline?: string;
  environment?: string;
}

type Resource = Omit<Need, "permission">;

export const administer: Need = { permission: "administer" };

const changesAccess = ({ kind }: ServerEvent) => /^(grant|team|ownership|person)\.|^environment\.(edited|protection)/.test(kind);

/** The refusals on one resource, which stay current while anything shows them. */
function follow(query: Resource) {
  let refused: Record<string, string> | undefined;
  const subscribe = createSubscriber((update) => {
    async function ask() {
      const answer = await body(api.GET("/v1/permissions", { params: { query } })).catch(() => undefined);
      // Without an answer the buttons work, and the server refuses what it must.
      refused = answer?.refused ?? refused ?? {};
      update();
    }
    void ask();
    return live.subscribe((event) => {
      if (!event || changesAccess(event)) void ask();
    });
  });
  return () => {
    subscribe();
    return refused;
  };
}

const followed = new Map<string, ReturnType<typeof follow>>();

/** Whether this person has the permission, and if not, who has. Undefined until the server has answered. */
export function decision({ permission, ...resource }: Need): { allowed: boolean; refusal?: string } | undefined {
  const key = [resource.team, resource.pipeline, resource.environment].join("/");
  const read = followed.get(key) ?? follow(resource);
  followed.set(key, read);
  const refused = read();
  return refused && { allowed: !refused[permission], refusal: refused[permission] };
}
