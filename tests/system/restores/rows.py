"""A database that keeps rows in a file, or a site that serves those and rows of its own."""

import http.server
import os
import sys
import urllib.request

FILE = os.path.join(os.environ["DIRECTORY"], "rows")


def own_rows(path):
    with open(FILE, "a+") as rows:
        if path == "/add":
            rows.write("x")
        rows.seek(0)
        return rows.read()


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = own_rows(self.path) if self.path != "/health" else "ok"
        if sys.argv[1] == "web" and self.path != "/health":
            body += " " + urllib.request.urlopen(f"http://db:5432{self.path}").read().decode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_):
        pass


class Server(http.server.ThreadingHTTPServer):
    def server_bind(self):
        # The default looks up the machine's name, which can take seconds.
        self.socket.bind(self.server_address)


Server(("0.0.0.0", int(os.environ["PORT"])), Handler).serve_forever()
