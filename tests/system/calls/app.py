"""Answers with its NAME. /call/ADDRESS/HOST passes on what another service answers."""

import os
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer

NAME = os.environ["NAME"]


def call(address, host=None):
    try:
        connection = HTTPConnection(address, timeout=9)
        connection.request("GET", "/", headers={"Host": host or address})
        return connection.getresponse().read().decode()
    except OSError:
        return "unreachable"


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        _, action, *arguments = self.path.split("/")
        body = call(*arguments) if action == "call" else NAME
        self.send_response(500 if NAME == "broken" and action != "up" else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    # Skips the lookup of this machine's name.
    server_bind = TCPServer.server_bind


Server(("", 8000), Handler).serve_forever()
