"""Clients of a gateway on loopback. Usage: clients.py PORT FUNCTION [ARGUMENT]"""

import http.client
import random
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor

PORT = int(sys.argv[1])
HOST = "web.shop.production"


def get(address, user, path):
    connection = http.client.HTTPConnection("127.0.0.1", PORT, 60, (address, 0))
    connection.request("GET", path, headers={"host": HOST, "cookie": f"swell_user={user}"})
    page = connection.getresponse().read().decode().strip()
    connection.close()
    return page


def crowd():
    """A thousand users at a hundred addresses."""
    with ThreadPoolExecutor(8) as pool:
        while True:
            users = random.sample(range(1000), 8)
            list(pool.map(lambda user: get(f"127.0.1.{user % 100 + 1}", user, "/"), users))


def shoppers(page):
    """Users at a hundred addresses, who go on to the cart unless they get `page`."""
    while True:
        user = random.randrange(1000)
        address = f"127.0.1.{user % 100 + 1}"
        if get(address, user, "/") != page:
            get(address, user, "/cart")


def customer():
    """Many users at one address, who have a route to themselves."""
    with ThreadPoolExecutor(4) as pool:
        while True:
            list(pool.map(lambda _: get("127.0.3.1", random.random(), "/export"), range(4)))


def stranger(page):
    """Invents users, and makes the requests of those who get `page` fail."""
    while True:
        user = random.random()
        if get("127.0.2.1", user, "/healthz") == page:
            get("127.0.2.1", user, "/?fail")
        time.sleep(0.01)


def flood(page):
    """Sends 500 requests at once to the release that serves `page`, and abandons them."""
    user = next(user for user in range(1000, 9999) if get("127.0.2.1", user, "/healthz") == page)
    request = f"GET /search HTTP/1.1\r\nhost: {HOST}\r\ncookie: swell_user={user}\r\n\r\n"
    connections = []
    for _ in range(500):
        connections.append(socket.create_connection(("127.0.0.1", PORT), 60, ("127.0.2.1", 0)))
        connections[-1].sendall(request.encode())
    time.sleep(0.4)
    for connection in connections:
        connection.close()

    began = time.monotonic()
    assert get("127.0.1.1", user, "/") == page
    assert time.monotonic() - began < 2, "the instance is still working off the flood"


def grpc_calls():
    import grpc

    options = [("grpc.enable_http_proxy", 0), ("grpc.default_authority", HOST)]
    pay = grpc.insecure_channel(f"127.0.0.1:{PORT}", options).unary_unary("/shop.Cart/Pay")
    while True:
        pay.future(b"order", timeout=60).exception()
        time.sleep(0.01)


globals()[sys.argv[2]](*sys.argv[3:])
