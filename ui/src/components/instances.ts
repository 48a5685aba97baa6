// Adds up the instances of a deployment's services.
import type { Deployment } from "../api/types";

/** A release without services has no instances, so its targets are counted. */
export function instancesOf({ services, healthy, total }: Deployment["health"]): { serving: number; wanted: number } {
  if (services.length === 0) return { serving: healthy, wanted: total };
  return {
    serving: services.reduce((sum, { serving }) => sum + serving, 0),
    wanted: services.reduce((sum, { wanted }) => sum + wanted, 0),
  };
}
