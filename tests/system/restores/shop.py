"""A service that fails unless its database has a schema that it knows, and its password."""

import http.server
import os
import sys
import urllib.request

VERSION = open("VERSION").read().strip()


def database(path):
    return urllib.request.urlopen(f"{os.environ['DATABASE']}/{path}").read().decode()


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        works = self.path == "/health" or database(f"query/{VERSION}/{os.environ['PASSWORD']}") == "ok"
        self.send_response(200 if works else 500)
        self.send_header("Content-Length", str(len(VERSION)))
        self.end_headers()
        self.wfile.write(VERSION.encode())

    def log_message(self, *_):
        pass


if len(sys.argv) > 1:
    database(f"{sys.argv[1]}/{VERSION}")
else:
    http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
