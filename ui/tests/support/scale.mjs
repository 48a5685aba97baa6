// A large installation for the benchmark: simulated targets from `swell-loadgen`, many pipelines, and a long log.

import { randomBytes } from "node:crypto";
import fs from "node:fs";
import path from "node:path";

import { addPeople, Pipeline } from "./pipeline.mjs";
import { final, until } from "./wait.mjs";

export const LONG_TIMEOUT_MS = 20 * 60_000;

/** The line that the long log has after two thirds. */
export const FIRST_ERROR = "error: undefined reference to tax_rate";

const REGIONS = ["ap-south-1", "eu-central-1", "eu-west-1", "us-east-1", "us-west-2"];
const STAGING_TARGETS = 12;

/** Simulated agents run nothing, so the command need not exist. */
const SIMULATED_SERVICE = `[service.web]
command = ["web"]
ports = { http = "auto" }
health = { http = "/" }
env = { SIMULATED_START_MS = "1000" }

[deploy.staging]
strategy = "rolling"
max_unavailable = "100%"
spread = "none"

[deploy.production]
strategy = "rolling"
max_unavailable = "10%"
spread = "none"
deadline = "1h"
`;

/** Fills the cluster. The pipeline `api` runs on all targets of `production`. */
export async function growCluster(cluster, { targets, pipelines, deployed, lines }) {
  await addPeople(cluster);
  for (const name of ["staging", "production"]) await cluster.post("/v1/environments", { name, selector: { tier: name } });

  console.error(`a log of ${lines} lines`);
  const text = `"${FIRST_ERROR}" if n == ${Math.floor((lines * 2) / 3)} else f"\\033[32mcompiled\\033[0m src/module_{n}.c"`;
  const files = { "print.py": `for n in range(1, ${lines} + 1): print(${text})\nexit(1)\n` };
  const monolith = await Pipeline.create(cluster, "monolith");
  const build = await monolith.built(await monolith.push("Link everything", { files, build: "python3 print.py" }));

  console.error(`${pipelines} pipelines`);
  await cluster.post("/v1/repositories", { name: "services" });
  const names = ["api", ...Array.from({ length: pipelines - 2 }, (_, number) => `service-${String(number).padStart(4, "0")}`)];
  for (const name of names) await cluster.post("/v1/pipelines", { name, source: { hosted: "services" } });

  console.error(`${targets} targets`);
  const each = Math.floor((targets - STAGING_TARGETS) / REGIONS.length);
  await Promise.all([
    ...REGIONS.map((region, place) => addSimulatedTargets(cluster, region, "production", place * each, each)),
    addSimulatedTargets(cluster, REGIONS[0], "staging", REGIONS.length * each, targets - REGIONS.length * each),
  ]);

  console.error("the first rollouts");
  const started = [await rollOut(cluster, "api", "production")];
  for (const name of names.slice(1, deployed)) started.push(await rollOut(cluster, name, "staging"));
  for (const { id } of started) {
    await until(`${id} is deployed`, async () => (await cluster.get(`/v1/rollouts/${id}`)).state === "deployed", LONG_TIMEOUT_MS);
  }
  return { build, rollout: started[0], target: "sim-00001" };
}

/** Makes a new release without a build, and starts its rollout. */
export async function rollOut(cluster, pipeline, environment) {
  const folder = fs.mkdtempSync(path.join(cluster.folder, "artifact-"));
  const [file, commit] = [path.join(folder, "swell.toml"), randomBytes(20).toString("hex")];
  fs.writeFileSync(file, `# ${commit}\n${SIMULATED_SERVICE}`);
  const { release } = await cluster.swell(["artifact", "push", pipeline, folder, "--commit", commit, "--file", file]);
  return cluster.post("/v1/rollouts", { pipeline, environment, release });
}

/** Each generator has a token of its own, since a token's rate limits how fast its agents are enrolled. */
export async function addSimulatedTargets(cluster, region, tier, first, agents) {
  const name = `loadgen-${first}`;
  const flags = { region, first, agents, label: `tier=${tier}`, every: 1, ramp: Math.ceil(agents / 200) };
  const args = [...Object.entries(flags), ...cluster.servers.map((server) => ["server", server])];
  const program = path.join(path.dirname(cluster.program), "swell-loadgen");
  const env = { SWELL_TOKEN: await cluster.addToken(name, "admin"), TOKIO_WORKER_THREADS: "1" };
  const generator = cluster.addProcess(
    name,
    program,
    args.map(([flag, value]) => `--${flag}=${value}`),
    env,
  );
  const isConnected = () => {
    if (generator.exitCode !== null) throw final(`swell-loadgen ended:\n${cluster.log(name)}`);
    return cluster.log(name).includes(`connected: ${agents},`);
  };
  await until(`${agents} targets of ${region} are connected`, isConnected, LONG_TIMEOUT_MS);
}
