# A service that names its release and its target, shows a secret, and stores rows in a file.
import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path.startswith("/rows"):
            with open(os.environ["ROWS"], "a+") as rows:
                rows.write(self.path.removeprefix("/rows"))
                rows.seek(0)
                body = rows.read()
        elif self.path == "/secret":
            body = os.environ["KEY"]
        else:
            body = f"{os.environ['SWELL_RELEASE']} {os.environ['SWELL_TARGET']}"
        self.send_response(200)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_):
        pass


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
