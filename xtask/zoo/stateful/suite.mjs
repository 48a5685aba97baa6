// The two suites of applications with state, and how their results are scored.
//
// | A bad release is | If                                                          |
// |------------------|-------------------------------------------------------------|
// | stopped          | it was rolled back or paused, and the harm has ended        |
// | outlived         | it was deployed, and the harm ended with the old release    |
// | warned           | the harm goes on, after a pause, a warning or a condition   |
// | missed           | the harm goes on, and nobody was told                       |

import { CASES, IN_PLACE_CASES } from "./cases.mjs";
import { MINUTE_MS, importImage, play } from "./play.mjs";

/** The harm goes on if more than this share was harmed in the last period of a case. */
const HARM = { shareMax: 0.01, periodMs: 20_000 };

/** Counts the needs from the time `from` until `to`, and those that were harmed. */
function tally(result, from, to = Infinity) {
  const needs = result.needs.filter((need) => need.at >= from && need.at < to);
  const harmed = needs.filter((need) => need.isHarmed).length;
  return { count: needs.length, harmed, share: harmed / Math.max(1, needs.length) };
}

function goesOn(result) {
  const isUnstopped = result.trial.hasPassingHarm && !result.isStopped;
  return isUnstopped || tally(result, result.endedAt - HARM.periodMs).share > HARM.shareMax;
}

function score(result) {
  if (!result.trial.cause) return result.outcome === "deployed" ? "right" : "false alarm";
  if (!goesOn(result)) return result.isStopped ? "stopped" : "outlived";
  return result.isStopped || result.warnings.length > 0 ? "warned" : "missed";
}

/** The name of a case gives its cause away, so it does not count. */
function namesCause({ trial, why }) {
  return trial.cause.test(why.replaceAll(trial.name, "shop"));
}

/**
 * The harm in the minutes before and after the last automatic action, if there was one. The time
 * before the first harm is left out, or every quick alert would seem to have made things worse.
 */
function aroundAction(result) {
  const at = result.actedAt;
  if (!at) return undefined;
  const harmed = result.needs.filter((need) => need.isHarmed && need.at >= result.pushedAt);
  const began = Math.min(...harmed.map((need) => need.at));
  const from = began < at ? Math.max(at - MINUTE_MS, began) : at - MINUTE_MS;
  return { before: tally(result, from, at), after: tally(result, at, at + MINUTE_MS) };
}

/** Whether the share of harm rose by five percentage points, and by three standard deviations. */
function isMadeWorse(result) {
  if (!result.actedAt) return false;
  const { before, after } = aroundAction(result);
  const share = (before.harmed + after.harmed) / (before.count + after.count);
  const deviation = Math.sqrt(share * (1 - share) * (1 / before.count + 1 / after.count));
  return after.share - before.share > Math.max(0.05, 3 * deviation);
}

function row(result, verdict) {
  const { trial, outcome, warnings } = result;
  const warned = warnings.length > 0 ? ` (${warnings.join(", ")})` : "";
  const named = trial.cause ? (namesCause(result) ? "yes" : "no") : "";
  const { harmed, count } = tally(result, result.pushedAt);
  const around = aroundAction(result);
  const percent = ({ share }) => `${Math.round(100 * share)}%`;
  const change = around ? `${percent(around.before)}, then ${percent(around.after)}` : "";
  const cells = [trial.cause ? "bad" : "good", trial.title, outcome + warned, verdict, named, `${harmed} of ${count}`, change];
  return `| ${cells.join(" | ")} |`;
}

function namesOf(results) {
  return results.map((result) => result.trial.name).join(" ") || "none";
}

function isWronged(result) {
  return !result.trial.cause && result.outcome.startsWith("rolled back");
}

function summary(results) {
  const bad = results.filter((result) => result.trial.cause);
  const good = results.filter((result) => !result.trial.cause);
  const scored = (name) => results.filter((result) => score(result) === name);
  const counts = ["stopped", "outlived", "warned"].map((name) => `${scored(name).length} ${name}`);
  const explained = bad.filter((result) => score(result) !== "missed" && namesCause(result));
  return [
    `Of ${bad.length} bad releases: ${counts.join(", ")}. Missed: ${namesOf(scored("missed"))}.`,
    `For ${explained.length} of those that were not missed, \`swell why\` names the true cause.`,
    `Good releases: ${scored("right").length} of ${good.length} deployed, ${results.filter(isWronged).length} rolled back.`,
    `Clearly worse after the last automatic action: ${namesOf(results.filter(isMadeWorse))}.`,
  ];
}

/** Whether a release that starts in place ended as its case expects. */
function isAsExpected({ trial, serving, outcome }) {
  return serving === trial.endsOn && (trial.mayPause || !outcome.startsWith("paused"));
}

const SHARED = {
  header: [
    "| | Release | Outcome | Result | Cause named | Harmed | Minutes around the last action |",
    "|---|---|---|---|---|---:|---|",
  ].join("\n"),
  prepare: importImage,
  length: (trial) => (trial.hasDefaultBakes ? 4 : 2) + (trial.afterSeconds ?? 0) / 100,
  play,
};

export const STATEFUL = {
  ...SHARED,
  name: "stateful",
  cases: CASES,
  row: (result) => row(result, score(result)),
  summary,
  isAcceptable: (results) => !results.some(isWronged) && !results.some(isMadeWorse),
};

export const IN_PLACE = {
  ...SHARED,
  name: "in-place",
  cases: IN_PLACE_CASES,
  row: (result) => row(result, `${isAsExpected(result) ? "right" : "wrong"}: the ${result.serving} release serves`),
  summary: (results) => [`In place, these ended wrongly: ${namesOf(results.filter((result) => !isAsExpected(result)))}.`],
  isAcceptable: (results) => results.every(isAsExpected),
};
