// The network between a browser and a server: a TCP proxy that a test can cut, silence and mend.

import { once } from "node:events";
import net from "node:net";

export class Cable {
  /** What Chromium itself writes to the console when a connection breaks. */
  static ERRORS = /net::ERR_|WebSocket connection to|status of 503/;

  #state = "whole";
  #sockets = new Set();

  /** Leads to `origin`, from an origin of its own. It is removed with the cluster. */
  static async lay(cluster, origin) {
    const cable = new Cable();
    const server = net.createServer((near) => cable.#accept(near, Number(new URL(origin).port)));
    await once(server.listen(cluster.sparePort(), "127.0.0.1"), "listening");
    cluster.cleanups.push(() => server.close() && cable.cut());
    return Object.assign(cable, { origin: `http://127.0.0.1:${server.address().port}` });
  }

  #accept(near, port) {
    if (this.#state === "cut") return near.destroy();
    this.#track(near);
    if (this.#state === "silent") return;
    const far = this.#track(net.connect(port, "127.0.0.1"));
    for (const [from, to] of [
      [near, far],
      [far, near],
    ]) {
      from.pipe(to, { end: false });
      from.on("close", () => from.isSilenced || to.end());
    }
  }

  #track(socket) {
    this.#sockets.add(socket);
    return socket.on("error", () => {}).on("close", () => this.#sockets.delete(socket));
  }

  /** Closes all connections, and refuses new ones. */
  cut() {
    this.#state = "cut";
    this.#sockets.forEach((socket) => socket.destroy());
  }

  /** Drops all bytes without closing anything, as a lost route does. Connections of this time stay dead after `mend`. */
  silence() {
    this.#state = "silent";
    this.#sockets.forEach((socket) => (socket.unpipe().isSilenced = true));
  }

  mend() {
    this.#state = "whole";
  }
}
