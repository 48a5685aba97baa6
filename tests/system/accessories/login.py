# Logs in to PostgreSQL for each request, and answers with its version if the password was right.
import os, socket, struct
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlparse

url = urlparse(os.environ["DATABASE_URL"])


def exchange(connection, kind, body):
    connection.write(kind + struct.pack("!I", len(body) + 4) + body)
    connection.flush()
    kind, length = struct.unpack("!cI", connection.read(5))
    return kind + connection.read(length - 4)


def logs_in():
    try:
        with socket.create_connection((url.hostname, url.port), timeout=5) as server:
            connection = server.makefile("rwb")
            exchange(connection, b"", b"\0\3\0\0user\0postgres\0\0")
            return exchange(connection, b"p", url.password.encode() + b"\0") == b"R\0\0\0\0"
    except (OSError, struct.error):
        return False


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = os.environ["VERSION"].encode()
        self.send_response(200 if self.path == "/alive" or logs_in() else 500)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


ThreadingHTTPServer(("0.0.0.0", int(os.environ["PORT"])), Handler).serve_forever()
