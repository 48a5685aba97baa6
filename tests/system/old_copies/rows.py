# Stores numbered rows in the accessory `db`, over one connection that it keeps like a pool.
# With the argument `work`, it keeps storing the name of its target instead.
import os, socket, struct, sys, threading, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

lock, connection = threading.Lock(), None


def exchange(kind, body):
    """Sends a message of PostgreSQL's protocol, and returns the first column of the answer."""
    connection.write(kind + struct.pack("!I", len(body) + 4) + body)
    connection.flush()
    values = []
    while True:
        kind, length = struct.unpack("!cI", connection.read(5))
        body = connection.read(length - 4)
        if kind == b"E":
            raise OSError(body)
        if kind == b"D":
            values.append(body[6:].decode())
        if kind == b"Z":
            return values


def sql(text):
    global connection
    with lock:
        try:
            if connection is None:
                connection = socket.create_connection(("db", 5432), timeout=5).makefile("rwb")
                exchange(b"", b"\0\3\0\0user\0postgres\0\0")
                exchange(b"Q", b"create table if not exists rows (value text)\0")
            return exchange(b"Q", text.encode() + b"\0")
        except (OSError, struct.error):
            connection = None
            return None


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        values = []
        if self.path.startswith("/add/"):
            values = sql(f"insert into rows values ('{self.path[5:]}')")
        elif self.path == "/rows":
            values = sql("select distinct value from rows")
        body = " ".join(values or [os.environ["SWELL_TARGET"]]).encode()
        self.send_response(500 if values is None else 200)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


while sys.argv[1:2] == ["work"]:
    sql(f"insert into rows values ('worker-on-{os.environ['SWELL_TARGET']}')")
    time.sleep(0.5)
ThreadingHTTPServer(("0.0.0.0", int(os.environ["PORT"])), Handler).serve_forever()
