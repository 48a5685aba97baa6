// Orders environments for display.
import type { Environment } from "../api/types";

/** Smaller environments come first, because a release usually passes through them first. */
export const inOrderOfRelease = (environments: Environment[]) =>
  environments.toSorted((a, b) => a.members.count - b.members.count);
