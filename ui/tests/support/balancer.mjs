// A load balancer in front of a cluster's servers.

import { once } from "node:events";
import http from "node:http";
import net from "node:net";

/** Sends each request to the address `choose(request)`, and returns its own origin. It ends with the cluster. */
export async function balance(cluster, choose) {
  const target = (request) => ({ host: "127.0.0.1", port: Number(choose(request).split(":")[1]) });
  const server = http.createServer((request, response) => {
    const { method, url: path, headers } = request;
    const relay = (answer) => {
      response.writeHead(answer.statusCode, answer.headers).flushHeaders();
      answer.on("error", () => response.destroy()).pipe(response);
    };
    request.pipe(http.request({ ...target(request), method, path, headers }, relay)).on("error", () => response.destroy());
  });
  server.on("upgrade", (request, near) => {
    const far = net.connect(target(request));
    const headers = Object.entries(request.headers).map(([name, value]) => `${name}: ${value}\r\n`);
    far.write(`GET ${request.url} HTTP/1.1\r\n${headers.join("")}\r\n`);
    near.on("error", () => far.destroy()).pipe(far);
    far.on("error", () => near.destroy()).pipe(near);
  });
  await once(server.listen(cluster.sparePort(), "127.0.0.1"), "listening");
  cluster.cleanups.push(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${server.address().port}`;
}
