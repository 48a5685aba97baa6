// A pipeline as its developers see it: a git repository with the service in `shop/`, which they change and push.

import { execFile } from "node:child_process";
import fs from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { final, until } from "./wait.mjs";

const SOURCE = fileURLToPath(new URL("shop", import.meta.url));

/** The people of the tests, by the name of their token. */
export const PEOPLE = {
  ada: { name: "Ada Okafor", role: "developer" },
  mei: { name: "Mei Tanaka", role: "developer" },
  jonas: { name: "Jonas Lindqvist", role: "developer" },
  priya: { name: "Priya Raman", role: "admin" },
  sam: { name: "Sam Rivera", role: "viewer" },
};

/** Gives each of `PEOPLE` a token. */
export function addPeople(cluster) {
  return Promise.all(Object.entries(PEOPLE).map(([name, { role }]) => cluster.addToken(name, role)));
}

/** What a commit does, unless `Pipeline.commit` is told otherwise. */
const DEFAULTS = {
  /** Shell commands of the phases. */
  build: "make build",
  test: "make test",
  /** Share of the requests that get status 500, and the median latency. */
  failing: 0,
  latencyMs: 20,
  /** Further lines of `[service.web]`. */
  service: "",
  /** The lines of `[deploy.NAME]`, by environment. */
  deploy: { production: 'auto = ["main"]\nwaves = ["100%"]\nbake = "0s"' },
};

export class Pipeline {
  /** Creates the repository and the pipeline. `settings` replace `DEFAULTS` for all of its commits. */
  static async create(cluster, name, settings = {}) {
    const folder = path.join(cluster.folder, "work", name);
    const pipeline = Object.assign(new Pipeline(), { cluster, name, folder, settings: { ...DEFAULTS, ...settings } });
    await cluster.swell(["repo", "create", name]);
    await cluster.swell(["pipeline", "create", name, "--repo", name]);
    fs.cpSync(SOURCE, folder, { recursive: true });
    await pipeline.#git("ada", "init", "--quiet", "--initial-branch=main");
    return pipeline;
  }

  async #git(by, ...args) {
    const author = ["-c", `user.name=${PEOPLE[by].name}`, "-c", `user.email=${by}@example.org`];
    const env = { ...process.env, GIT_TERMINAL_PROMPT: "0", GIT_CONFIG_GLOBAL: "/dev/null" };
    return (await promisify(execFile)("git", [...author, ...args], { cwd: this.folder, env })).stdout.trim();
  }

  /** Commits without pushing, and returns the commit's id. `files` are written first; `author` replaces the person's name. */
  async commit(subject, { by = "ada", author = PEOPLE[by].name, files = {}, ...settings } = {}) {
    const all = { ...files, "swell.toml": pipelineFile(this.name, { ...this.settings, ...settings }) };
    for (const [name, text] of Object.entries(all)) fs.writeFileSync(path.join(this.folder, name), text);
    fs.appendFileSync(path.join(this.folder, "CHANGES"), `${subject}\n`);
    await this.#git(by, "add", "--all");
    await this.#git(by, "-c", `user.name=${author}`, "commit", "--quiet", "--message", subject);
    return this.#git(by, "rev-parse", "HEAD");
  }

  /** Commits and pushes, and returns the build once it exists. A commit for another branch than `main` stays off `main`. */
  async push(subject, { branch = "main", ...settings } = {}) {
    const { by = "ada" } = settings;
    const commit = await this.commit(subject, settings);
    await this.#pushTo(by, branch);
    if (branch !== "main") await this.#git(by, "reset", "--quiet", "--hard", "HEAD~");
    return until(`"${subject}" has a build`, async () => {
      const { items } = await this.cluster.get(`/v1/builds?pipeline=${this.name}&limit=10`);
      return items.find((build) => build.commit === commit);
    });
  }

  /** Pushes a commit without a pipeline file, which leads to no build, to each of `branches`. */
  async pushWithoutFile(branches) {
    await this.#git("ada", "rm", "--quiet", "swell.toml");
    await this.#git("ada", "commit", "--quiet", "--message", "Remove the pipeline file");
    for (const branch of branches) await this.#pushTo("ada", branch);
    await this.#git("ada", "reset", "--quiet", "--hard", "HEAD~");
  }

  #pushTo(by, branch) {
    const remote = `http://${by}:${this.cluster.tokens[by]}@127.0.0.1:${this.cluster.port}/git/${this.name}`;
    return this.#git(by, "push", "--quiet", remote, `HEAD:refs/heads/${branch}`);
  }

  /** Returns the build once it has ended. */
  built({ id }) {
    return until(`build ${id} has ended`, async () => {
      const build = await this.cluster.get(`/v1/builds/${id}`);
      return build.ended && build;
    });
  }

  /** Returns the newest rollout of a build's release once `condition` holds. Fails if the rollout ends before that. */
  async rollout(build, condition = isDeployed, environment = "production") {
    const { release, ...rest } = await this.built(build);
    if (!release) throw new Error(`build ${build.id} made no release: ${JSON.stringify(rest)}`);
    return until(`the rollout of ${release} to ${environment} meets ${condition}`, async () => {
      const { items } = await this.cluster.get(`/v1/rollouts?pipeline=${this.name}&limit=20`);
      const listed = items.find((rollout) => rollout.release === release && rollout.environment === environment);
      const rollout = listed && (await this.cluster.get(`/v1/rollouts/${listed.id}`));
      if (rollout?.ended && !condition(rollout)) throw final(`the rollout ended too early: ${JSON.stringify(rollout)}`);
      return rollout && condition(rollout) && rollout;
    });
  }

  /** Pushes, and returns the rollout once it is deployed to production. */
  async ship(subject, settings) {
    return this.rollout(await this.push(subject, settings));
  }
}

export const isDeployed = (rollout) => rollout.state === "deployed";
export const isRolledBack = (rollout) => rollout.state === "rolled-back";
export const isOnTrial = (rollout) => rollout.traffic?.new?.requests > 0;

function pipelineFile(name, { build, test, failing, latencyMs, service, deploy }) {
  const deploys = Object.entries(deploy).map(([environment, lines]) => `[deploy.${environment}]\n${lines}\n`);
  return `[build]
run = ${JSON.stringify(build)}
env = { PROJECT = "${name}" }
cpu = 1.0
memory = "256MiB"
disk = "1GiB"
timeout = "6h"

[test]
run = ${JSON.stringify(test)}
reports = ["report.xml"]

[package]
run = "cp serve.py CHANGES $OUT/"

[service.web]
command = ["/usr/bin/python3", "-uS", "serve.py"]
ports = { http = "auto" }
env = { ADDRESS = "\${address}", PORT = "\${port.http}", RELEASE = "\${release}", FAILING = "${failing}", LATENCY_MS = "${latencyMs}" }
health = { http = "/healthz", interval = "2s", timeout = "2s", min_healthy = "500ms" }
stop = { drain = "1s" }
${service}

${deploys.join("\n")}`;
}

/** The smallest installation that can roll out in waves: the pipeline `shop`, not yet pushed, and two targets in `production`. */
export async function openShop(cluster, settings) {
  await Promise.all([cluster.addTarget("web-1"), cluster.addTarget("web-2", { zone: "b" })]);
  await cluster.swell(["env", "create", "production"]);
  return Pipeline.create(cluster, "shop", settings);
}

/** Settings of a commit that goes to one target of `openShop` and then to both. `more` are further lines. */
export function inTwoWaves(bake, more = 'auto = ["main"]') {
  return { deploy: { production: `waves = [1, "100%"]\ntraffic = ["30%", "50%"]\nbake = "${bake}"\n${more}` } };
}
