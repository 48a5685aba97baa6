// Plays the scenario and keeps its cluster running until Ctrl-C, for work on the dashboard:
//
//     SWELL_PROGRAM=path/to/swell node tests/scene.mjs

import { Cluster } from "./support/cluster.mjs";
import { addPeople, PEOPLE } from "./support/pipeline.mjs";
import { pagesOf, playScenario } from "./support/scenario.mjs";

const cluster = await Cluster.start();
try {
  console.log(`export SWELL_ADDR=${cluster.url} SWELL_TOKEN=${cluster.tokens.admin}`);
  await addPeople(cluster);
  const scenario = await playScenario(cluster, { bake: "1h", say: (step) => console.log(`# ${step}`) });
  for (const [name, { role }] of Object.entries(PEOPLE)) console.log(`# ${name} (${role}): ${cluster.tokens[name]}`);
  for (const [name, route] of Object.entries(pagesOf(scenario))) console.log(`# ${name}: ${route}`);
  console.log(`# Ready. Ctrl-C, or \`kill ${process.pid}\`, stops everything.`);
} catch (error) {
  await cluster.stop();
  throw error;
}
