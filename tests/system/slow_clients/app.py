"""Two services: `web` has a single worker, and `grpc` echoes a stream."""
import sys
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer

service, address, port = sys.argv[1:]


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path != "/events":
            return self.do_POST()
        self.send_response(200)
        self.send_header("content-type", "text/event-stream")
        self.end_headers()
        self.wfile.write(b"data: first\n\n")
        # The stream stays open until the client leaves.
        self.rfile.read(1)

    def do_POST(self):
        length = int(self.headers.get("content-length", 0))
        received = 0
        while part := self.rfile.read(min(length - received, 1 << 20)):
            received += len(part)
        body = f"{received} bytes from {self.headers['x-forwarded-for']}".encode()
        self.send_response(200)
        self.send_header("content-length", len(body))
        self.end_headers()
        self.wfile.write(body)

    do_PUT = do_POST

    def log_message(self, *_):
        pass


if service == "web":
    HTTPServer((address, int(port)), Handler).serve_forever()
else:
    import grpc

    echo = grpc.stream_stream_rpc_method_handler(lambda messages, _: (m.upper() for m in messages))
    handler = grpc.method_handlers_generic_handler("chat.Chat", {"Talk": echo})
    server = grpc.server(ThreadPoolExecutor(4), [handler])
    server.add_insecure_port(f"{address}:{port}")
    server.start()
    server.wait_for_termination()
