// A real cluster for one test file: `swell dev` and further agents, in a temporary folder and on ports of its own.
// It knows nothing of browsers.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import net from "node:net";
import os from "node:os";
import path from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { promisify } from "node:util";

import { final, TIMEOUT_MS, until } from "./wait.mjs";

const run = promisify(execFile);

// The ranges of tests/system/ports.rs, and the same locks, since those tests run beside these.
const FIRST_PORT = 10_000;
const RANGES = 14;
const RANGE_SIZE = 1_400;
const PORTS_PER_TARGET = 60;

const running = new Set();
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) {
  process.on(signal, () => Promise.allSettled([...running].map((cluster) => cluster.stop())).then(() => process.exit(130)));
}
// After a crash nothing can be awaited. The children clean up by themselves.
process.on("exit", () => running.forEach((cluster) => cluster.signalAll()));

export class Cluster {
  /** Tokens by the name of their holder. */
  tokens = {};
  /** Functions that `stop` calls first, the last one first. */
  cleanups = [];
  #agents = new Map();
  #others = [];
  #sparePorts = 0;
  #dev;
  #lock;
  #stopped;

  /** Starts a cluster, calls `body` with it, and stops it however that ends. */
  static async run(body, options) {
    const cluster = await Cluster.start(options);
    try {
      return await body(cluster);
    } finally {
      await cluster.stop();
    }
  }

  /** Starts servers with a runner each and a gateway, without targets. */
  static async start({ servers = 1 } = {}) {
    const cluster = new Cluster();
    cluster.program = process.env.SWELL_PROGRAM;
    if (!cluster.program) throw new Error("set SWELL_PROGRAM to the path of `swell`");
    cluster.folder = fs.mkdtempSync(path.join(os.tmpdir(), "swell-ui-"));
    // Builds and services run as other users.
    fs.chmodSync(cluster.folder, 0o755);
    running.add(cluster);
    try {
      await cluster.#start(servers);
    } catch (error) {
      await cluster.stop();
      throw error;
    }
    return cluster;
  }

  async #start(servers) {
    ({ lock: this.#lock, first: this.port } = await reservePorts());
    this.url = `http://127.0.0.1:${this.port}`;
    this.gatewayPort = this.port + 20;
    this.servers = Array.from({ length: servers }, (_, place) => `127.0.0.1:${this.port + 2 * place}`);
    this.data = path.join(this.folder, "data");
    const runner = path.join(this.folder, "runner.toml");
    fs.writeFileSync(runner, "cpu = 4\n");
    this.#dev = this.#spawn("dev", this.program, [
      ...["dev", "--agents", "0", "--data", this.data, "--runner-config", runner, "--listen", `127.0.0.1:${this.port}`],
      ...[
        "--gateway",
        `127.0.0.1:${this.gatewayPort}`,
        "--gateway-admin",
        `127.0.0.1:${this.port + 21}`,
        "--servers",
        String(servers),
      ],
    ]);
    await until("`swell dev` is running", () => {
      if (this.#dev.exitCode !== null) throw final(`\`swell dev\` ended:\n${this.log()}`);
      return this.log().includes("Groundswell is running");
    });
    this.tokens.admin = fs.readFileSync(path.join(this.data, "server/tokens/admin"), "utf8").trim();
  }

  #spawn(name, program, args, env = {}) {
    const log = fs.openSync(path.join(this.folder, `${name}.log`), "a");
    // In a group of its own, Ctrl-C reaches it only through `stop`, which keeps the order.
    const child = spawn(program, args, { stdio: ["ignore", log, log], env: { ...process.env, ...env }, detached: true });
    child.on("error", (error) => console.error(`failed to start ${program}: ${error.message}`));
    fs.closeSync(log);
    return child;
  }

  /** Starts another program, which ends with the cluster. */
  addProcess(name, program, args, env) {
    const child = this.#spawn(name, program, args, env);
    this.#others.push(child);
    return child;
  }

  /** A port that nothing else uses. */
  sparePort() {
    return this.port + 30 + this.#sparePorts++;
  }

  /** What a process has printed. That of `swell dev` includes its children. */
  log(name = "dev") {
    return fs.readFileSync(path.join(this.folder, `${name}.log`), "utf8");
  }

  /** Runs `swell --json` as a person, and returns the object that it printed. */
  async swell(args, { as = "admin", input = "" } = {}) {
    const env = { ...process.env, SWELL_ADDR: this.url, SWELL_TOKEN: this.tokens[as] };
    const command = run(this.program, ["--json", "--config", "/dev/null", ...args], { env });
    command.child.stdin.on("error", () => {}).end(input);
    return JSON.parse((await command).stdout);
  }

  /** Reads from the API as the administrator. */
  get(route) {
    return this.#request("GET", route, undefined, "admin");
  }

  post(route, body, { as = "admin" } = {}) {
    return this.#request("POST", route, JSON.stringify(body), as);
  }

  async #request(method, route, body, as) {
    const headers = { authorization: `Bearer ${this.tokens[as]}`, ...(body && { "content-type": "application/json" }) };
    for (let tries = 1; ; tries++) {
      const response = await fetch(this.url + route, { method, headers, body, signal: AbortSignal.timeout(TIMEOUT_MS) });
      const text = await response.text();
      if (response.ok) return text && JSON.parse(text);
      if (response.status !== 429 || tries === 60) throw new Error(`${method} ${route}: ${response.status} ${text}`);
      await delay(1000);
    }
  }

  /** Creates a token, which `tokens[name]` then holds. */
  async addToken(name, role, flags = []) {
    return (this.tokens[name] = (await this.swell(["token", "create", name, "--role", role, ...flags])).token);
  }

  /** Starts an agent, and waits until it is connected. */
  async addTarget(name, { region = "local", zone = "a", labels = {} } = {}) {
    const first = this.port + 100 + this.#agents.size * PORTS_PER_TARGET;
    this.#agents.set(name, null);
    const place = [
      "--region",
      region,
      "--zone",
      zone,
      ...Object.entries(labels).flatMap((label) => ["--label", label.join("=")]),
    ];
    const token = await this.addToken(name, "agent", place);
    // `swell dev` stops every instance below its data folder when it ends, including those of these agents.
    const args = [
      ...["agent", "--allow-unisolated", "--config", "/dev/null", "--name", name, ...place, "--server", `127.0.0.1:${this.port}`],
      ...["--data", path.join(this.data, "agents", name), "--service-data", path.join(this.data, "services", name)],
      ...["--id-claims", path.join(this.data, "ids"), "--ports", `${first}-${first + PORTS_PER_TARGET - 2}`],
      ...["--peer-port", `${first + PORTS_PER_TARGET - 1}`],
    ];
    this.#agents.set(name, this.#spawn(name, this.program, args, { SWELL_TOKEN: token }));
    await until(`${name} is connected`, async () => (await this.get(`/v1/targets/${name}`)).state === "connected");
  }

  /** Kills the server, and lets `swell dev` start it again once `meanwhile` has ended. */
  async withoutServer(meanwhile) {
    const { stdout } = await run("pgrep", ["-P", String(this.#dev.pid), "-f", " server --runner "]);
    this.#dev.kill("SIGSTOP");
    try {
      process.kill(Number(stdout), "SIGKILL");
      await meanwhile();
    } finally {
      this.#dev.kill("SIGCONT");
    }
    await until("the server is back", () => this.get("/v1/cluster"));
  }

  /** Asks every process to end, without waiting. */
  signalAll() {
    for (const child of [...this.#others, ...this.#agents.values(), this.#dev]) child?.kill("SIGTERM");
    this.#dev?.kill("SIGCONT");
  }

  /** Stops everything and deletes the folder. `KEEP_LOGS=DIR` keeps the logs. */
  stop() {
    return (this.#stopped ??= this.#stop());
  }

  async #stop() {
    for (const cleanup of this.cleanups.reverse()) await Promise.resolve().then(cleanup).catch(console.error);
    // Agents go first, since they would start their instances again.
    await Promise.all([...this.#others, ...this.#agents.values()].map(end));
    await end(this.#dev);
    this.#lock?.stdin.end();
    running.delete(this);
    if (process.env.KEEP_LOGS) {
      const logs = fs.readdirSync(this.folder).filter((name) => name.endsWith(".log"));
      logs.forEach((name) => fs.cpSync(path.join(this.folder, name), path.join(process.env.KEEP_LOGS, `${process.pid}-${name}`)));
    }
    fs.rmSync(this.folder, { recursive: true, force: true, maxRetries: 5 });
  }
}

/** Ends a child process and waits for it. */
async function end(child) {
  if (!child?.pid || child.exitCode !== null || child.signalCode !== null) return;
  const ended = once(child, "exit");
  const timer = setTimeout(() => child.kill("SIGKILL"), 90_000);
  child.kill("SIGTERM");
  child.kill("SIGCONT");
  await ended;
  clearTimeout(timer);
}

/** A range of ports, held for as long as the standard input of `lock` is open. */
function reservePorts() {
  const folder = path.join(os.tmpdir(), "swell-test-ports");
  fs.mkdirSync(folder, { recursive: true });
  return until("a range of ports is free", async () => {
    for (let range = 0; range < RANGES; range++) {
      const first = FIRST_PORT + range * RANGE_SIZE;
      const args = ["--nonblock", path.join(folder, String(range)), "sh", "-c", "echo; cat"];
      const lock = spawn("flock", args, { stdio: ["pipe", "pipe", "inherit"], detached: true });
      const held = await Promise.race([once(lock.stdout, "data").then(() => true), once(lock, "exit").then(() => false)]);
      if (held && (await isFree(first))) return { lock, first };
      lock.stdin.destroy();
    }
  });
}

function isFree(port) {
  return new Promise((resolve) => {
    const server = net.createServer().once("error", () => resolve(false));
    server.listen(port, "127.0.0.1", () => server.close(() => resolve(true)));
  });
}
