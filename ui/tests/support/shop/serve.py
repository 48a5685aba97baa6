"""The service that the dashboard's tests deploy. Its environment says how well it serves; after `/break` it fails half of its requests."""

import os
import random
import socket
import threading
import time

failing = float(os.environ["FAILING"])
LATENCY = float(os.environ["LATENCY_MS"]) / 1000


def status_of(path):
    global failing
    if path == "/break":
        failing = 0.5
    if path in ("/healthz", "/break"):
        return 200
    seconds = LATENCY * random.lognormvariate(0, 0.45)
    time.sleep(seconds)
    if random.random() < failing:
        print(f"\033[31mERROR\033[0m GET {path} 500 {seconds * 1000:.0f}ms no tax rate for the customer's region")
        return 500
    if random.random() < 0.05:
        print(f"\033[32mINFO\033[0m  GET {path} 200 {seconds * 1000:.0f}ms")
    return 200


def serve(connection):
    with connection:
        try:
            while request := connection.recv(65536):
                status = status_of(request.split()[1].decode())
                connection.sendall(f"HTTP/1.1 {status} \r\nContent-Length: 4\r\n\r\npage".encode())
        except ConnectionError:
            pass


listener = socket.create_server((os.environ["ADDRESS"], int(os.environ["PORT"])))
print(f"\033[32mINFO\033[0m  {os.environ['RELEASE']} listens on port {os.environ['PORT']}")
while True:
    threading.Thread(target=serve, args=(listener.accept()[0],), daemon=True).start()
