"""All other machines, in a network namespace of their own that is linked to that of the thread ARGV[1]. Prints whatever arrives."""
import base64, http.server, os, socket, socketserver, ssl, subprocess, sys, threading

addresses = ["192.0.2.2/24", "192.0.2.3/32", "10.9.0.1/32", "169.254.169.254/32"]
links = [f"link add there type veth peer name here netns {sys.argv[1]}", "link set there up", "link set lo up"]
for words in links + [f"address add {address} dev there" for address in addresses]:
    subprocess.run(["ip", *words.split()], check=True)


def say(line):
    os.write(1, f"{line}\n".encode())


tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("ca.pem", "key.pem")
tls.sni_callback = lambda _socket, name, _context: say(f"tls {name}")


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def setup(self):
        address, port = self.request.getsockname()
        say(f"tcp {address}:{port}")
        if port == 22:
            self.request.sendall(b"SSH-2.0-outside\r\n")
        if port == 443:
            self.request = tls.wrap_socket(self.request, server_side=True)
        super().setup()

    def do_GET(self):
        say(f"get {self.headers['Host']}{self.path}")
        body = b"x" * (3_000_000 if self.path == "/large" else 1)
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

    def do_CONNECT(self):
        say(f"connect {self.path} {base64.b64decode(self.headers['Proxy-Authorization'].split()[1]).decode()}")
        self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n" if self.path == "far.example:80" else b"HTTP/1.1 403 No\r\n\r\n")


socketserver.BaseServer.handle_error = lambda *_: None
servers = [socketserver.ThreadingTCPServer(("", port), Handler) for port in (22, 80, 81, 443, 3128)]
servers += [socketserver.UDPServer(("", port), lambda request, *_: say(f"udp {request[0]}")) for port in (53, 443)]
for server in servers:
    threading.Thread(target=server.serve_forever).start()
say("ready")
