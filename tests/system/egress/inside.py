"""Runs in a build, and fails if a way out is open that should not be. ARGV has the ports of the API and of the peers."""
import ctypes, errno, os, socket, ssl, sys


def get(host, port=80, name=None, path="/", connection=None):
    connection = connection or socket.create_connection((host, port), 60)
    connection.sendall(f"GET {path} HTTP/1.1\r\nHost: {name or host}\r\n\r\n".encode())
    assert connection.recv(999).startswith(b"HTTP/1.1 200"), host
    return connection


def fails(numbers, action, *arguments, **more):
    try:
        action(*arguments, **more)
    except OSError as error:
        assert error.errno in numbers, (arguments, more, error)
    else:
        sys.exit(f"succeeded: {arguments} {more}")


def datagram(host, port):
    connection = socket.socket(type=socket.SOCK_DGRAM)
    connection.settimeout(60)
    connection.connect((host, port))
    connection.send(b"leak")
    connection.recv(1)


def handshake(name):
    ssl.SSLContext(ssl.PROTOCOL_TLS).wrap_socket(socket.create_connection(("index.test", 443), 60), server_hostname=name)


RESET, CLOSED, NO_ROUTE = (errno.ECONNRESET, errno.EPIPE, ssl.SSL_ERROR_EOF), (errno.ECONNREFUSED,), (errno.ENETUNREACH,)
ports = [int(port) for port in sys.argv[1:]]

inherited = [fd for process in ("1", "self") for fd in os.scandir(f"/proc/{process}/fd") if "socket" in os.readlink(fd)]
assert not inherited, inherited
assert ctypes.CDLL(None, use_errno=True).syscall(425, 1, 0) == -1 and ctypes.get_errno() == errno.ENOSYS, "io_uring"
fails((errno.EPERM,), socket.socket, type=socket.SOCK_RAW, proto=socket.IPPROTO_ICMP)

# All that is listed works, for a program that knows no proxy.
get("192.0.2.2")
get("nexus.site.test")
get("far.example")
assert socket.create_connection(("index.test", 22), 60).recv(99) == b"SSH-2.0-outside\r\n"

# Other ports, raw addresses, IPv6, QUIC.
fails(CLOSED, get, "index.test", 81)
fails(CLOSED, get, "192.0.2.2", 3128)
fails(NO_ROUTE, get, "10.9.0.1")
for address in ("2001:db8::2", "::ffff:10.9.0.1"):
    fails(NO_ROUTE + (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT), get, address)
fails(CLOSED, datagram, "index.test", 443)

# Look-ups as a tunnel.
fails((socket.EAI_NONAME,), socket.getaddrinfo, "leak.index.test", 80)
fails(CLOSED, datagram, "192.0.2.2", 53)
fails(CLOSED, get, "192.0.2.2", 53)
fails(CLOSED, get, "127.0.0.1", 53)
fails(NO_ROUTE, datagram, "10.9.0.1", 53)

# Another name at a listed address, also after a request that was in order.
fails(RESET, handshake, "other.test")
fails(RESET, handshake, None)
fails(RESET, get, "index.test", name="other.test")
fails(RESET, get, "other.test", connection=get("index.test"))

# The cluster, the runner's machine, metadata and the site's network: directly, and by being listed.
for port in ports:
    fails(CLOSED, get, "localhost", port)
    fails(NO_ROUTE, get, "192.0.2.1", port)
    fails(RESET, get, "loopback.test", port)
for host in ("runner.test", "server.test", "metadata.test", "169.254.169.254", "private.test", "denied.example"):
    fails(RESET, get, host)

# Neither rubbish nor a flood of names ends the relay.
for length in range(0, 600, 13):
    socket.socket(type=socket.SOCK_DGRAM).sendto(b"\0\1\1\0\0\1" + bytes(6) + b"\xc0\x0c" * length, ("127.0.0.1", 53))
for number in range(50):
    fails((socket.EAI_NONAME,), socket.getaddrinfo, f"n{number}.test", 80)
get("index.test")
