"""Writes to every member of a datastore at once, and compares the acknowledgements with the data.

usage: checker.py write|audit HISTORY ENGINE USER PASSWORD ADDRESS...
"""

import contextlib
import json
import os
import sys
import threading
import time
import uuid
from typing import NamedTuple

import pymysql  # type: ignore[import-untyped,unused-ignore]
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

NO_RETRY = Retry(NoBackoff(), 0)

VERB, HISTORY, ENGINE, USER, PASSWORD, *ADDRESSES = sys.argv[1:]


class Ack(NamedTuple):
    address: str
    sent: float
    acked: float
    name: str


class Store:
    """One connection, without a timeout for replies and without retries."""

    def __init__(self, address: str) -> None:
        if ENGINE == "redis":
            self.redis = redis.Redis(address, username=USER, password=PASSWORD, socket_connect_timeout=1, retry=NO_RETRY)
        else:
            login = {"user": USER, "password": PASSWORD, "database": "app"}
            self.cursor = pymysql.connect(host=address, autocommit=True, connect_timeout=1, **login).cursor()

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


def write(address: str) -> None:
    history = os.open(HISTORY, os.O_WRONLY | os.O_APPEND)
    while True:
        with contextlib.suppress(OSError, pymysql.Error, redis.RedisError):
            store = Store(address)
            while True:
                name, sent = uuid.uuid4().hex, time.time()
                store.add(name)
                os.write(history, f"{address} {sent} {time.time()} {name}\n".encode())
                time.sleep(0.02)
        time.sleep(0.25)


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
        "outage_s": max(later.acked - ack.acked for ack, later in zip(acks, acks[1:], strict=False)),
    }
    print(json.dumps(found))


if VERB == "audit":
    audit()
else:
    for member in ADDRESSES:
        threading.Thread(target=write, args=[member], daemon=True).start()
    sys.stdin.read()
    os._exit(0)
