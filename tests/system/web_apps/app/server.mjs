// Usage: server.cjs ADDRESS PORT

import express from "express";
import { Server } from "socket.io";

const [address, port] = process.argv.slice(2);
const instance = `${address}:${port}`;
const app = express();

const cached = (response, how) => response.set("cache-control", how);
const startPage = (_, response) =>
  cached(response, "no-cache").sendFile("index.html", { root: "dist", etag: false });

app.get("/", startPage);
app.get("/version", (_, response) => response.send(`version ${VERSION}`));
app.get("/instance", (_, response) => response.send(instance));
app.get("/catalog", (_, response) => cached(response, "max-age=3600").send(`version ${VERSION}`));
app.get("/sale", (_, response) => cached(response, "no-cache").sendStatus(VERSION > 1 ? 404 : 200));
app.use("/assets", express.static("dist/assets", { maxAge: "1y" }));

// Version 2 answers unknown paths with 404, and the others with their start page.
if (VERSION !== 2) app.use(startPage);

const sockets = new Server(app.listen(port, address), { serveClient: false });
sockets.on("connection", (socket) => socket.on("who", (answer) => answer(instance)));
