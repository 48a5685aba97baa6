// Usage: sockets.mjs INSTANCES PORT... Connects 40 Socket.IO clients with the default transports.
// Each has its own address, keeps no cookies, and alternates between the gateways at the ports.

import { Agent, get } from "node:http";
import { connect } from "node:net";
import { text } from "node:stream/consumers";
import { io } from "socket.io-client";

const SITE = "http://web.shop.production";
const CLIENTS = 40;
const [instances, ...ports] = process.argv.slice(2).map(Number);

function agentOf(client, ports) {
  const agent = new Agent();
  const addresses = { host: "127.0.0.1", localAddress: `127.0.9.${client + 1}` };
  let turn = client;
  agent.createConnection = () => connect({ ...addresses, port: ports[turn++ % ports.length] });
  return agent;
}

/** Waits until the gateway's routes have the expected number of instances. */
async function waitForRoutes(port) {
  for (const deadline = Date.now() + 60_000; Date.now() < deadline; ) {
    const seen = new Set();
    for (let client = 0; client < CLIENTS; client++) {
      const options = { agent: agentOf(client, [port]) };
      const response = await new Promise((resolve) => get(`${SITE}/instance`, options, resolve));
      seen.add(await text(response));
    }
    if (seen.size === instances) return;
  }
  throw new Error(`the gateway at ${port} never used ${instances} instances`);
}

/** Connects by polling, upgrades to WebSocket, and asks for the instance's name. */
async function chat(client) {
  const socket = io(SITE, { agent: agentOf(client, ports), reconnection: false, forceNew: true });
  await new Promise((resolve, reject) => {
    socket.on("connect_error", reject).on("disconnect", reject);
    socket.io.engine.on("upgrade", resolve).on("upgradeError", reject);
    setTimeout(reject, 30_000, "no upgrade");
  });
  return socket.timeout(30_000).emitWithAck("who");
}

for (const port of ports) await waitForRoutes(port);

const chats = await Promise.allSettled(Array.from({ length: CLIENTS }, (_, one) => chat(one)));
const names = chats.flatMap(({ value }) => value ?? []);
const errors = chats.flatMap(({ reason }) => reason ?? []).map(String);
console.log(JSON.stringify({ connected: names.length, instances: new Set(names).size, errors }));
process.exit();
