// Puts the state that the server reports for a rollout into the words of a headline.
import type { Rollout } from "../../api/types";
import { placeOf } from "../../components/states";
import { percent, plural } from "../../text/format";

/** What follows the release's name, by the code of what its rollout waits for. */
const waits: Record<string, ((rollout: Rollout) => string) | undefined> = {
  approval: ({ environment }) => `needs approval to enter ${environment}`,
  promotion: () => "must be healthy in another environment first",
  frozen: () => "is waiting for the end of a freeze",
  "freeze-window": () => "is waiting for the end of a freeze window",
  rehearsal: () => "is being rehearsed on a copy of the data",
  "rehearsal-doubts": () => "needs a person to accept the plan of its rehearsal",
  switch: () => "is preparing its switch",
  task: (rollout) =>
    rollout.gate?.gate === "before"
      ? "is waiting for a task before any target changes"
      : `is waiting for a task in ${placeOf(rollout)}`,
  "task-unknown": () => "needs a person, because the result of a task is unknown",
  "region-unhealthy": () => "has stopped before an unhealthy region",
};

export function headlineOf(rollout: Rollout): string {
  const { release, environment, stable, traffic } = rollout;
  const where = placeOf(rollout);
  if (rollout.paused && !rollout.ended) return `${release} is paused${rollout.started_at ? ` in ${where}` : ""}`;
  const wait = waits[rollout.wait_code ?? ""];
  if (wait) return `${release} ${wait(rollout)}`;
  switch (rollout.state) {
    case "blocked":
      return `${release} is waiting to start`;
    case "deploying":
    case "canary-check":
    case "rolling-out":
      if (rollout.traffic_returned) return `All traffic is back on ${release}`;
      return traffic?.share ? `${release} has ${percent(traffic.share)} of the traffic in ${where}` : `${release} is in ${where}`;
    case "rolling-back":
      return `${release} is being rolled back${stable ? ` to ${stable}` : ""}`;
    case "deployed":
      if (rollout.purpose === "rollback") return `${environment} went back to ${release}`;
      return `${release} was deployed to ${plural(rollout.total, "target")}`;
    case "rolled-back":
      return `${release} was rolled back${stable ? `, and ${environment} returned to ${stable}` : ""}`;
    case "canceled":
      if (rollout.rehearsal?.state === "stopped") return `${release} was stopped by its rehearsal`;
      if (rollout.rehearsal?.only && rollout.rehearsal.state === "done") return `${release} was rehearsed, and not deployed`;
      return `The rollout of ${release} was canceled`;
    case "preempted":
      return `A rollback replaced the rollout of ${release}`;
    case "failed":
      return `The rollout of ${release} failed, and not every target was restored`;
  }
}

/** The server's summary begins with the id and the state, which the headline says already. This is the reason after them. */
export function reasonOf(rollout: Rollout, summary: string): string | undefined {
  if (rollout.state === "deployed") return rollout.health ? `Now: ${rollout.health.summary}` : undefined;
  const reason = summary.match(/^[^:]*: (.*)$/s)?.[1];
  return reason && reason === rollout.waits_for && !rollout.ended && rollout.state !== "blocked"
    ? `Waiting for ${reason}`
    : reason;
}
