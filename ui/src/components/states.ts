// Gives each state that the server reports a color and a shape. Red is reserved for what is broken now.
import {
  Ban,
  CircleCheck,
  CircleDashed,
  CircleMinus,
  CirclePause,
  CircleQuestionMark,
  CircleX,
  Clock,
  type IconNode,
  OctagonAlert,
  Snowflake,
  TriangleAlert,
  Undo2,
  Unplug,
} from "lucide";
import type { Rollout } from "../api/types";
import { words } from "../text/format";

export type Tone = "good" | "busy" | "warn" | "bad" | "idle";

const HalfFull: IconNode = [
  ["circle", { cx: 12, cy: 12, r: 10 }],
  ["path", { d: "M12 6a6 6 0 0 1 0 12z", fill: "currentColor", stroke: "none" }],
];

const looks: [Tone, IconNode, string][] = [
  [
    "good",
    CircleCheck,
    "healthy deployed ready-to-deploy passed pass succeeded connected serving ready restarted hit reached valid done cached",
  ],
  ["busy", HalfFull, "building testing packaging uploading deploying canary-check rolling-out active running"],
  ["busy", HalfFull, "starting fetching restarting ordering rehearsing"],
  ["bad", OctagonAlert, "broken down degraded unhealthy unknown failing"],
  ["warn", CircleX, "build-failed test-failed timed-out exhausted failed fail"],
  ["warn", Undo2, "rolling-back rolled-back"],
  ["warn", CirclePause, "paused needs-decision"],
  ["warn", TriangleAlert, "suspect low-water high-water no-destination"],
  ["warn", Unplug, "unreachable disconnected lost unavailable"],
  ["warn", Ban, "quarantined not-listed other-host private-address protected-address proxy-failed"],
  ["busy", Snowflake, "frozen"],
  ["idle", Ban, "cordoned"],
  ["idle", Clock, "queued blocked"],
  ["idle", CircleDashed, "waiting"],
  ["idle", CircleQuestionMark, "inconclusive"],
];
const byState = new Map(looks.flatMap(([tone, icon, states]) => states.split(" ").map((state) => [state, { tone, icon }])));

export function lookOf(state: string): { tone: Tone; icon: IconNode; label: string } {
  return { tone: "idle", icon: CircleMinus, ...byState.get(state), label: words(state) };
}

/** A pause and a rehearsal are no states of their own in the API, but they are what a person must see first. */
export function stateOf(rollout: Rollout): string {
  if (rollout.paused && !rollout.ended) return "paused";
  if (rollout.wait_code === "rehearsal-doubts") return "needs-decision";
  return rollout.wait_code === "rehearsal" ? "rehearsing" : rollout.state;
}

/** A rollout has no waves until it starts. */
export const placeOf = ({ wave, wave_count }: Rollout) => (wave_count > 0 ? `wave ${wave} of ${wave_count}` : "not started");
