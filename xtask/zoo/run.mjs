// Runs cases side by side on the cluster that `cargo xtask zoo` started, and prints a Markdown table
// for each suite. The arguments name suites or single cases. It fails if a suite finds its results
// unacceptable, or if a case could not be run.
//
// A suite has a `name`, its `cases` and the `header` of its table, and these functions:
// - `prepare()`, if it has one, runs once before its first case
// - `length(trial)` ranks the cases by the time that they take
// - `play(trial, options)` runs a case, and returns its result
// - `row(result)` and `summary(results)` word the results, and `isAcceptable(results)` judges them

import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";

import { clear, swell } from "./cluster.mjs";
import { IN_PLACE, STATEFUL } from "./stateful/suite.mjs";
import { STATELESS } from "./stateless/suite.mjs";

const SUITES = [STATELESS, STATEFUL, IN_PLACE];

const { values: options, positionals: names } = parseArgs({
  options: { "at-once": { type: "string", default: "10" }, bake: { type: "string", default: "30s" } },
  allowPositionals: true,
});

/** Returns the chosen cases, each with its suite. */
function selectEntries() {
  const all = SUITES.flatMap((suite) => suite.cases.map((trial) => ({ suite, trial })));
  const isNamed = ({ suite, trial }, name) => name === suite.name || name === trial.name;
  const unknown = names.find((name) => !all.some((entry) => isNamed(entry, name)));
  if (unknown) {
    console.error(`there is no suite or case \`${unknown}\`; choose among these:`);
    for (const suite of SUITES) console.error(`  ${suite.name}: ${suite.cases.map((trial) => trial.name).join(", ")}`);
    process.exit(2);
  }
  return all.filter((entry) => names.length === 0 || names.some((name) => isNamed(entry, name)));
}

/** Leaves the result in `entry`, unless the case could not be run. */
async function run(entry, clearing) {
  const { suite, trial } = entry;
  try {
    entry.result = await suite.play(trial, options);
    console.error(suite.row(entry.result));
  } catch (error) {
    console.error(`${trial.name} could not be run: ${error.stack}`);
  }
  clearing.push(clear(trial.name).catch((error) => console.error(`${trial.name} keeps running: ${error.message}`)));
}

async function runAll(entries) {
  const length = ({ suite, trial }) => suite.length(trial);
  const longestFirst = [...entries].sort((a, b) => length(b) - length(a));
  const clearing = [];
  const lane = async (_, number) => {
    await sleep(number * 2000);
    while (longestFirst.length > 0) await run(longestFirst.shift(), clearing);
  };
  await Promise.all(Array.from({ length: Number(options["at-once"]) }, lane));
  await Promise.all(clearing);
}

/** Prints the table of `suite`, and returns whether its results are acceptable. */
function report(suite, entries) {
  const results = entries.filter((entry) => entry.suite === suite && entry.result).map((entry) => entry.result);
  console.log(["", suite.header, ...results.map(suite.row), "", ...suite.summary(results)].join("\n"));
  return suite.isAcceptable(results);
}

const entries = selectEntries();
const suites = [...new Set(entries.map((entry) => entry.suite))];
await swell("repo", "create", "zoo");
for (const suite of suites) await suite.prepare?.();
await runAll(entries);

const verdicts = suites.map((suite) => report(suite, entries));
const notRun = entries.filter((entry) => !entry.result).map((entry) => entry.trial.name);
if (notRun.length > 0) console.log(`\nThese cases could not be run: ${notRun.join(" ")}`);

// The users of a case that could not be run would keep the program alive.
process.exit(verdicts.includes(false) || notRun.length > 0 ? 1 : 0);
