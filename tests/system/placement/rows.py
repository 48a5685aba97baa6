# A service that stores numbered rows in the directory ROWS. Any other page names its instance.
import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = f"{os.environ['SWELL_TARGET']} {os.environ['PORT']}"
        if self.path.startswith("/add/"):
            open(os.path.join(os.environ["ROWS"], self.path[5:]), "w").close()
        elif self.path == "/rows":
            body = " ".join(sorted(os.listdir(os.environ["ROWS"]), key=int))
        self.send_response(200)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_):
        pass


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
