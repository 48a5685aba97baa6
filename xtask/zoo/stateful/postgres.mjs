// A client for PostgreSQL that is just enough for the trial, which installs no packages. It knows
// simple queries, and a server that trusts its clients. The messages are described in the chapter
// "Frontend/Backend Protocol" of PostgreSQL's manual.

import net from "node:net";

const PROTOCOL_VERSION = 3 << 16;

/** A message begins with a byte for its type, and four for its length. */
const HEADER_BYTES = 5;

export class Connection {
  openedAt = Date.now();
  #socket;
  #received = Buffer.alloc(0);
  #answer = { rows: [] };
  #onAnswer = () => {};

  static async open({ host, port, user }) {
    const connection = new Connection(net.connect({ host, port, noDelay: true }));
    const settings = Buffer.from(`user\0${user}\0database\0postgres\0\0`);
    await connection.#exchange(withLength(Buffer.concat([integer(PROTOCOL_VERSION), settings])));
    return connection;
  }

  constructor(socket) {
    this.#socket = socket;
    socket.on("data", (bytes) => this.#receive(bytes));
    socket.on("error", (error) => (this.#answer.problem ??= error.message));
    socket.on("close", () => this.#onAnswer({ problem: this.#answer.problem ?? "the connection was closed" }));
  }

  get isOpen() {
    return this.#socket.writable;
  }

  /** Runs statements, and returns their rows as lists of strings. Only one call may be open. */
  query(statements) {
    return this.#exchange(Buffer.concat([Buffer.from("Q"), withLength(Buffer.from(`${statements}\0`))]));
  }

  close() {
    if (this.isOpen) this.#socket.end(Buffer.concat([Buffer.from("X"), integer(4)]));
  }

  async #exchange(message) {
    if (!this.isOpen) throw new Error("database: the connection was closed");
    this.#socket.write(message);
    const { rows, problem } = await new Promise((resolve) => (this.#onAnswer = resolve));
    if (problem) throw new Error(`database: ${problem}`);
    return rows;
  }

  #receive(bytes) {
    this.#received = Buffer.concat([this.#received, bytes]);
    while (this.#received.length >= HEADER_BYTES) {
      const end = 1 + this.#received.readInt32BE(1);
      if (this.#received.length < end) return;
      this.#handle(this.#received.toString("latin1", 0, 1), this.#received.subarray(HEADER_BYTES, end));
      this.#received = this.#received.subarray(end);
    }
  }

  /** The types are DataRow, ErrorResponse and ReadyForQuery. */
  #handle(type, body) {
    if (type === "D") this.#answer.rows.push(readRow(body));
    if (type === "E") this.#answer.problem = body.toString().match(/\0M([^\0]*)/)[1];
    if (type === "Z") {
      this.#onAnswer(this.#answer);
      this.#answer = { rows: [] };
    }
  }
}

/** Runs statements on a connection of their own. */
export async function queryOnce(address, statements) {
  const connection = await Connection.open(address);
  return connection.query(statements).finally(() => connection.close());
}

/** A text as a value in SQL. */
export function literal(text) {
  return `'${text.replaceAll("'", "''")}'`;
}

/** A NULL has the length -1, and becomes an empty string. */
function readRow(body) {
  const values = [];
  let start = 2;
  while (start < body.length) {
    const end = start + 4 + Math.max(0, body.readInt32BE(start));
    values.push(body.toString("utf8", start + 4, end));
    start = end;
  }
  return values;
}

function integer(number) {
  const bytes = Buffer.alloc(4);
  bytes.writeInt32BE(number);
  return bytes;
}

function withLength(body) {
  return Buffer.concat([integer(body.length + 4), body]);
}
