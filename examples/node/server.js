// A small Express application. At SIGTERM it finishes the requests that it has, and then ends.
const express = require("express");

const app = express();
app.set("trust proxy", 1);
app.get("/healthz", (request, response) => response.send("ok\n"));
app.get("/", (request, response) => response.send(`Hello from Node.js, release ${process.env.SWELL_RELEASE}\n`));

const server = app.listen(process.env.PORT ?? 3000);
process.on("SIGTERM", () => server.close());
