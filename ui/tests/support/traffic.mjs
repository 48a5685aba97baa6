// Users of a deployed service: requests through the gateway at a steady rate, each from a new user.

import http from "node:http";

const PATHS = ["/", "/cart", "/products/1042", "/products/877", "/search?q=lamp", "/orders"];
const IN_FLIGHT_MAX = 64;

/** Sends requests until the cluster stops or the returned function is called. */
export function sendTraffic(cluster, pipeline, { environment = "production", perSecond = 40 } = {}) {
  const agent = new http.Agent({ keepAlive: true });
  const headers = { host: `web.${pipeline}.${environment}` };
  let inFlight = 0;
  const timer = setInterval(() => {
    if (inFlight >= IN_FLIGHT_MAX) return;
    inFlight++;
    const path = PATHS[Math.floor(Math.random() * PATHS.length)];
    const request = http.get({ host: "127.0.0.1", port: cluster.gatewayPort, path, headers, agent }, (answer) => answer.resume());
    // The gateway counts the failures.
    request.on("error", () => {}).on("close", () => inFlight--);
  }, 1000 / perSecond);
  const stop = () => {
    clearInterval(timer);
    agent.destroy();
  };
  cluster.cleanups.push(stop);
  return stop;
}
