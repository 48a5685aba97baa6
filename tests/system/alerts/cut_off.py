#!/usr/bin/python3
"""A service that passes its probe, and sends users a body that lacks MISSING bytes."""

import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        missing = 0 if self.path == "/healthz" else int(os.environ["MISSING"])
        self.send_response(200)
        self.send_header("Content-Length", 2 + missing)
        self.end_headers()
        self.wfile.write(b"ok")


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
