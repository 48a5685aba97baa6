"""Moves orders from Redis to PostgreSQL, and finishes its order before it stops."""
import os
import signal
import threading

import psycopg
from redis import Redis

stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
queue = Redis("redis")

while not stopping.is_set():
    if order := queue.blpop("orders", timeout=1):
        with psycopg.connect(host="db", user="postgres", password=os.environ["DB_PASSWORD"]) as db:
            db.execute("insert into orders values (%s)", [order[1].decode()])
