// Serves the dashboard from its sources, rebuilt on every change, and passes /v1 on to a running server.
import { createServer, request } from "node:http";
import { connect } from "node:net";
import { extname } from "node:path";
import { context } from "esbuild";
import { assetPath, options, siteFiles } from "./bundle.mjs";

const server = new URL(process.env.SWELL_SERVER ?? "http://127.0.0.1:7400");
const port = Number(process.env.PORT ?? 7500);
const types = {
  ".html": "text/html",
  ".js": "text/javascript",
  ".css": "text/css",
  ".svg": "image/svg+xml",
  ".woff2": "font/woff2",
};

let files = new Map();
const keepFiles = {
  name: "keep-files",
  setup: (build) =>
    build.onEnd((result) => {
      if (result.errors.length > 0) return;
      files = siteFiles(result);
      console.log("Built. Reload the page to see the change.");
    }),
};
const settings = options({ development: true });
await (await context({ ...settings, plugins: [...settings.plugins, keepFiles] })).watch();

// Host and Origin pass unchanged, because the server compares the two.
function forward(incoming, response) {
  const outgoing = request(server, { path: incoming.url, method: incoming.method, headers: incoming.headers }, (answer) => {
    response.writeHead(answer.statusCode, answer.headers).flushHeaders();
    answer.on("error", () => response.destroy()).pipe(response);
  });
  response.on("close", () => outgoing.destroy());
  incoming.pipe(outgoing.on("error", () => response.destroy()));
}

function forwardWebSocket(incoming, socket) {
  const upstream = connect(Number(server.port), server.hostname);
  const headers = Object.entries(incoming.headers).map(([name, value]) => `${name}: ${value}\r\n`);
  upstream.write(`GET ${incoming.url} HTTP/1.1\r\n${headers.join("")}\r\n`);
  upstream.on("error", () => socket.destroy()).pipe(socket);
  socket.on("error", () => upstream.destroy()).pipe(upstream);
}

function serve(incoming, response) {
  if (incoming.url.startsWith("/v1/")) return forward(incoming, response);
  const name = incoming.url.startsWith(`${assetPath}/`) ? incoming.url.slice(assetPath.length + 1) : "index.html";
  if (!files.has(name)) return response.writeHead(404).end();
  response.writeHead(200, { "content-type": types[extname(name)] }).end(files.get(name));
}

createServer(serve)
  .on("upgrade", forwardWebSocket)
  .listen(port, "127.0.0.1", () => console.log(`The dashboard for ${server.origin} is at http://127.0.0.1:${port}/`));
