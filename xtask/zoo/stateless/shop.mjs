// The application of the trial. `node shop.mjs CASE old|new` serves a small shop, with the changes
// that cases.mjs lists for that release.

import { createHash } from "node:crypto";
import http from "node:http";
import http2 from "node:http2";
import { setTimeout as sleep } from "node:timers/promises";

import { CASES, PAGE, USUAL_MS, compute, reply } from "./cases.mjs";

// From RFC 6455, section 1.3.
const WEBSOCKET_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const TEXT_FRAME = Buffer.from([0x81, 2, 111, 107]);
const EMPTY_GRPC_MESSAGE = Buffer.alloc(5);
const PAGES = /^\/(|products\/\d+|search|cart|about|checkout|report)$/;

const [name, release] = process.argv.slice(2);
const trial = CASES.find((trial) => trial.name === name);
const changes = { ...trial.both, ...trial[release] };

async function serve(request, response) {
  request.resume();
  request.path = request.url.split("?")[0];
  if (request.path === "/healthz") return reply(response, 200);
  if (request.headers["x-database"] === "down") return reply(response, 503);
  if (Math.random() < (trial.backgroundErrors ?? 0)) return reply(response, 500, "busy\n", { "x-background": "yes" });
  if (Math.random() < (changes.errorShare ?? 0)) return reply(response, 500);
  if (await changes.intercept?.(request, response)) return;

  compute(changes.computeMs ?? 0);
  await sleep(USUAL_MS * (0.5 + Math.random()));
  if (PAGES.test(request.path)) return reply(response, 200, PAGE);
  if (request.path.startsWith("/assets/")) return reply(response, 200, PAGE, { "content-type": "text/javascript" });
  reply(response, request.path.endsWith(".php") ? 500 : 404);
}

function serveWebSocket(request, socket) {
  const accept = createHash("sha1")
    .update(request.headers["sec-websocket-key"] + WEBSOCKET_GUID)
    .digest("base64");
  socket.on("error", () => socket.destroy());
  socket.write("HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n");
  socket.write(`Sec-WebSocket-Accept: ${accept}\r\n\r\n`);
  if (changes.closesSockets) return socket.end();
  socket.write(TEXT_FRAME);
  socket.resume().on("end", () => socket.end());
}

function serveGrpc(stream) {
  stream.resume().on("error", () => stream.destroy());
  stream.respond({ ":status": 200, "content-type": "application/grpc" }, { waitForTrailers: true });
  stream.on("wantTrailers", () => stream.sendTrailers({ "grpc-status": changes.grpcStatus ?? 0 }));
  stream.end(EMPTY_GRPC_MESSAGE);
}

function runJob() {
  const job = { id: Math.floor(Math.random() * 1e6) };
  try {
    changes.work?.(job);
    console.log(`job ${job.id} is done`);
  } catch (error) {
    console.error(error);
  }
}

changes.start?.();
if (trial.protocol === "none") {
  setInterval(runJob, 1000);
} else if (trial.protocol === "grpc") {
  http2.createServer().on("stream", serveGrpc).listen(process.env.PORT, process.env.ADDRESS);
} else {
  http.createServer({ keepAliveTimeout: 0 }, serve).on("upgrade", serveWebSocket).listen(process.env.PORT, process.env.ADDRESS);
}
