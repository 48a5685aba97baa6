# A service that is as strict as Django about its host and HTTPS, and that finishes its requests at SIGTERM.
import os, signal, sys, threading, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

stopping = threading.Event()


class Handler(BaseHTTPRequestHandler):
    def answer(self, status, body="", **fields):
        self.send_response(status)
        for name, value in {"Content-Length": len(body), **fields}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body.encode())

    def do_GET(self):
        host, (_, kind, name) = self.headers["Host"], (self.path + "/").split("/", 2)
        if not host.split(":")[0].endswith((".production", ".test")):
            self.answer(400, "invalid host")
        elif kind == "up" and self.headers["X-Forwarded-Proto"] != "https":
            self.answer(301, Location=f"https://{host}/up")
        elif "BROKEN" in os.environ:
            self.answer(500)
        elif kind == "env":
            self.answer(200, os.environ[name[:-1]])
        elif kind == "file":
            self.answer(*((200, open(name[:-1]).read()) if os.path.exists(name[:-1]) else (404,)))
        elif kind == "freeze":
            os.kill(os.getpid(), signal.SIGSTOP)
        else:
            self.answer(200, f"{os.environ['SWELL_RELEASE']} {os.environ['SWELL_TARGET']} {sys.executable} {os.getuid() != 0}")

    def do_POST(self):
        stopping.wait()
        time.sleep(3)
        self.answer(200, "finished")

    def log_message(self, *_):
        pass


server = ThreadingHTTPServer(("0.0.0.0", int(os.environ["PORT"])), Handler)
server.daemon_threads = False
signal.signal(signal.SIGTERM, lambda *_: (stopping.set(), threading.Thread(target=server.shutdown).start()))
server.serve_forever()
server.server_close()
