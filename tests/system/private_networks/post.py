"""A site that accepts only its own domain, and a mail server beside it.

post.py site: GET /link prints a link, GET /mail what `mail` says on port 25, and GET /api the scheme
that `api` sees in a call. GET /install makes the request's host the only one, as installers do.
post.py mail: says its release on TCP ports 25 and 9000, and on UDP port 514."""
import http.server, os, socket, socketserver, sys, threading, urllib.request

domain = os.environ.get("DOMAIN")


class Site(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        global domain
        host = self.headers["Host"].split(":")[0]
        if self.path == "/install":
            domain = host
        answer = self.page().encode()
        self.send_response(200 if domain in (None, host) else 400)
        self.send_header("Content-Length", len(answer))
        self.end_headers()
        self.wfile.write(answer)

    def page(self):
        if self.path == "/link":
            return os.environ["URL"] + "/about"
        if self.path == "/mail":
            with socket.create_connection(("mail", 25), 3) as mail:
                return mail.recv(100).decode()
        if self.path == "/api":
            call = urllib.request.Request("http://api/scheme", None, {"X-Forwarded-Proto": "https"})
            return urllib.request.urlopen(call).read().decode()
        return self.headers.get("X-Forwarded-Proto", "")


class Greeting(socketserver.BaseRequestHandler):
    def handle(self):
        self.request.sendall(os.environ["RELEASE"].encode())


class Datagram(socketserver.BaseRequestHandler):
    def handle(self):
        self.request[1].sendto(os.environ["RELEASE"].encode(), self.client_address)


if sys.argv[1] == "site":
    http.server.ThreadingHTTPServer(("", 80), Site).serve_forever()
threading.Thread(target=socketserver.UDPServer(("", 514), Datagram).serve_forever).start()
threading.Thread(target=socketserver.TCPServer(("", 9000), Greeting).serve_forever).start()
socketserver.TCPServer(("", 25), Greeting).serve_forever()
