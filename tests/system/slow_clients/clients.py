"""Clients of a gateway on loopback. Usage: clients.py PORT FUNCTION COUNT"""
import contextlib
import http.client
import queue
import resource
import socket
import sys
import time

GATEWAY = ("127.0.0.1", int(sys.argv[1]))
HOST = "shop.example.com"
# With this cookie, Django reads the body to look for the form's token.
FORM = {
    "cookie": "csrftoken=" + "a" * 32,
    "content-type": "application/x-www-form-urlencoded",
    "content-length": "100000",
}


def trickle(connections, data):
    """Sends `data` every three seconds, for as long as the gateway's default timeouts allow."""
    for _ in range(10):
        time.sleep(3)
        for connection in connections:
            with contextlib.suppress(OSError):
                connection.sendall(data)


def uploads(count):
    fields = "".join(f"{name}: {value}\r\n" for name, value in FORM.items())
    connections = [socket.create_connection(GATEWAY) for _ in range(count)]
    for connection in connections:
        connection.sendall(f"POST / HTTP/1.1\r\nhost: {HOST}\r\n{fields}\r\n".encode())
    trickle(connections, b"a")


def streams(count):
    def frame(kind, flags, stream, data):
        return len(data).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + data

    def literal(text):
        return bytes([len(text)]) + text.encode()

    fields = {":method": "POST", ":scheme": "http", ":path": "/", ":authority": HOST, **FORM}
    block = b"".join(b"\0" + literal(name) + literal(value) for name, value in fields.items())
    ids = range(1, 2 * count, 2)
    connection = socket.create_connection(GATEWAY)
    connection.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0, b""))
    connection.sendall(b"".join(frame(1, 4, stream, block) for stream in ids))
    trickle([connection], b"".join(frame(0, 0, stream, b"a") for stream in ids))


def silent(count):
    with contextlib.ExitStack() as connections:
        for _ in range(count):
            connections.enter_context(socket.create_connection(GATEWAY))
        time.sleep(30)


def office(count):
    connections = [http.client.HTTPConnection(*GATEWAY, timeout=60) for _ in range(count)]
    for connection in connections:
        connection.connect()
    for connection in connections:
        connection.request("GET", "/")
        assert connection.getresponse().read().startswith(b"0 bytes")


def events(_):
    connection = http.client.HTTPConnection(*GATEWAY, timeout=20)
    connection.request("GET", "/events")
    assert connection.getresponse().readline() == b"data: first\n"


def conversation(count):
    """Sends each gRPC message only after the answer to the previous one."""
    import grpc

    outbox = queue.Queue()
    channel = grpc.insecure_channel("%s:%d" % GATEWAY, [("grpc.enable_http_proxy", 0)])
    answers = channel.stream_stream("/chat.Chat/Talk")(iter(outbox.get, None), timeout=60)
    for turn in range(count):
        outbox.put(b"turn %d" % turn)
        assert next(answers) == b"TURN %d" % turn
    outbox.put(None)
    assert list(answers) == [] and answers.code() == grpc.StatusCode.OK


_, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
globals()[sys.argv[2]](int(sys.argv[3]))
