"""Shows the sum of the orders. `orders.py migrate` applies the files 1.sql, 2.sql and so on."""
import os
import sqlite3
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

database = sqlite3.connect("db/orders.sqlite3")


def migrate():
    (applied,) = database.execute("pragma user_version").fetchone()
    while (step := Path(f"{applied + 1}.sql")).exists():
        applied += 1
        database.executescript(f"begin; {step.read_text()} pragma user_version = {applied}; commit")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        page = "ok"
        if self.path == "/checkout":
            page = "total %d" % database.execute("select sum(price) from orders").fetchone()
        self.send_response(200)
        self.send_header("Content-Length", len(page))
        self.end_headers()
        self.wfile.write(page.encode())


if sys.argv[1:] == ["migrate"]:
    migrate()
else:
    address, _, port = os.environ["LISTEN"].rpartition(":")
    HTTPServer((address, int(port)), Handler).serve_forever()
