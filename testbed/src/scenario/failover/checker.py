"""Writes to every member of a datastore at once, and compares the acknowledgements with the data.

usage: checker.py write|audit|names|overlap|large HISTORY ENGINE USER PASSWORD ADDRESS...

An address with a port is that of a route, through which a reply may never come. A silent writer is then replaced.
"""

import contextlib
import itertools
import json
import os
import select
import sys
import threading
import time
import uuid
from typing import NamedTuple

import psycopg2  # type: ignore[import-untyped,unused-ignore]
import pymysql  # type: ignore[import-untyped,unused-ignore]
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

NO_RETRY = Retry(NoBackoff(), 0)
PORTS = {"postgres": 5432, "redis": 6379, "mysql": 3306}
ROUTE_SILENCE_S = 1
ROUTE_WRITERS_MAX = 400
# A third of the memory for keys of the plan `standard`.
LARGE_VALUE_BYTES = (256 << 20) // 3

VERB, HISTORY, ENGINE, USER, PASSWORD, *ADDRESSES = sys.argv[1:]


class Ack(NamedTuple):
    address: str
    sent: float
    acked: float
    name: str


class Store:
    """One connection, without a timeout for replies and without retries."""

    def __init__(self, address: str) -> None:
        host, _, given = address.partition(":")
        port = int(given or PORTS[ENGINE])
        if ENGINE == "redis":
            self.redis = redis.Redis(
                host, port, username=USER, password=PASSWORD, socket_connect_timeout=1, socket_timeout=None, retry=NO_RETRY
            )
            return
        login = {"host": host, "port": port, "user": USER, "password": PASSWORD, "database": "app"}
        if ENGINE == "mysql":
            # With TLS, PyMySQL loads all CA certificates for each connection.
            self.cursor = pymysql.connect(autocommit=True, connect_timeout=1, ssl_disabled=True, **login).cursor()
        else:
            connection = psycopg2.connect(connect_timeout=2, **login)
            connection.autocommit = True
            self.cursor = connection.cursor()

    def add(self, name: str) -> None:
        if ENGINE == "redis":
            self.redis.sadd("writes", name)
        else:
            self.cursor.execute("insert into writes values (%s)", [name])

    def names(self) -> set[str]:
        if ENGINE == "redis":
            return {name.decode() for name in self.redis.sscan_iter("writes", count=10_000)}
        self.cursor.execute("select id from writes")
        return {row[0] for row in self.cursor.fetchall()}


class Writer(threading.Thread):
    """Writes until it is replaced. A reply that arrives after that still counts."""

    def __init__(self, address: str, history: int, rest_s: float) -> None:
        super().__init__(daemon=True)
        self.address, self.history, self.rest_s = address, history, rest_s
        self.active_at = time.time()
        self.is_replaced = False
        self.start()

    def run(self) -> None:
        while not self.is_replaced:
            self.active_at = time.time()
            with contextlib.suppress(OSError, psycopg2.Error, pymysql.Error, redis.RedisError):
                store = Store(self.address)
                # A writer that was replaced while it connected still writes once, or slow connections would prevent all writes.
                while True:
                    name, self.active_at = uuid.uuid4().hex, time.time()
                    store.add(name)
                    os.write(self.history, f"{self.address} {self.active_at} {time.time()} {name}\n".encode())
                    time.sleep(self.rest_s)
                    if self.is_replaced:
                        break
            time.sleep(0.25)


def write() -> None:
    history = os.open(HISTORY, os.O_WRONLY | os.O_APPEND)
    writers = [Writer(address, history, 0.1 if ":" in address else 0.02) for address in ADDRESSES]
    while not select.select([sys.stdin], [], [], 0.25)[0]:
        for at, writer in enumerate(writers):
            is_silent = ":" in writer.address and time.time() > writer.active_at + ROUTE_SILENCE_S
            if is_silent and threading.active_count() < ROUTE_WRITERS_MAX:
                writer.is_replaced = True
                writers[at] = Writer(writer.address, history, writer.rest_s)


def audit() -> None:
    with open(HISTORY) as lines:
        acks = [Ack(a, float(sent), float(acked), name) for a, sent, acked, name in map(str.split, lines)]
    acks.sort(key=lambda ack: ack.acked)
    kept = Store(ADDRESSES[0]).names()
    # An acknowledgement that was on its way at a partition arrives when that ends.
    lost = [ack.sent for ack in acks if ack.name not in kept]
    first = {ack.address: ack.acked for ack in reversed(acks)}
    # A write that was sent to a member after its successor had acknowledged one.
    stale = [ack for ack in acks if any(first[ack.address] < began < ack.sent for began in first.values())]
    behind = ADDRESSES[1:] if ENGINE == "mysql" else []
    deadline = time.time() + 30
    while (behind := [address for address in behind if Store(address).names() != kept]) and time.time() < deadline:
        time.sleep(0.1)
    found = {
        "acknowledged": len(acks),
        "lost": len(lost),
        "lost_s": max(lost) - min(lost) if lost else 0,
        "of_deposed": len(stale),
        "divergent": len(behind),
        "outage_s": max(later.acked - ack.acked for ack, later in itertools.pairwise(acks)),
    }
    print(json.dumps(found))


def overlap() -> None:
    """Changes a row that another transaction has changed since this one read it."""
    first, second = Store(ADDRESSES[0]).cursor, Store(ADDRESSES[0]).cursor
    first.execute("begin")
    first.execute("select v from wide where id = 1")
    second.execute("update wide set v = 'second' where id = 1")
    first.execute("update wide set v = 'first' where id = 1")
    first.execute("commit")


if VERB == "audit":
    audit()
elif VERB == "large":
    Store(ADDRESSES[0]).redis.set("large", b"x" * LARGE_VALUE_BYTES)
elif VERB == "overlap":
    overlap()
elif VERB == "names":
    print(*Store(ADDRESSES[0]).names())
else:
    write()
    os._exit(0)
