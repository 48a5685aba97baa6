"""A web service for the tests of canaries. Its environment says how well it serves."""

import os
import random
import signal
import time
from http.server import BaseHTTPRequestHandler, HTTPServer, ThreadingHTTPServer

VERSION = os.environ["VERSION"]
DELAY = float(os.environ["DELAY_MS"]) / 1000
QUEUE = int(os.environ["QUEUE"])
PREFIX = os.environ.get("PREFIX")
HAS_ONE_WORKER = "ONE_WORKER" in os.environ
failing = float(os.environ["FAILING"])
probe_status = 200
busy_until = 0


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.0" if HAS_ONE_WORKER else "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        global failing, probe_status, busy_until
        status, body = 200, f"shop {VERSION}\n"
        if self.path == "/metrics":
            body = f"queue_depth {QUEUE + random.random()}\n"
        elif self.path == "/break":
            failing = 1.0
        elif self.path == "/?fail":
            status = 500
        elif self.path == "/recover":
            failing = 0.0
        elif self.path == "/hang":
            os.kill(os.getpid(), signal.SIGSTOP)
        elif self.path.startswith("/queue/"):
            busy_until = time.monotonic() + int(self.path.removeprefix("/queue/"))
        elif self.path.startswith("/probe/"):
            probe_status = int(self.path.removeprefix("/probe/"))
        elif self.path == "/healthz":
            status = probe_status
        elif self.path == "/search":
            time.sleep(0.05)
        else:
            time.sleep(max(DELAY, busy_until - time.monotonic()))
            status = 500 if random.random() < failing else 200
            if PREFIX and self.path.startswith(PREFIX):
                status = int(os.environ["STATUS"])
        self.send_response(status)
        if cookie := os.environ.get("COOKIE"):
            self.send_header("Set-Cookie", f"{cookie}=secret")
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_):
        pass


class Server(HTTPServer if HAS_ONE_WORKER else ThreadingHTTPServer):
    request_queue_size = 1024


Server((os.environ["ADDRESS"], int(os.environ["PORT"])), Handler).serve_forever()
