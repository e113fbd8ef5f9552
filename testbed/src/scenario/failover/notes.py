"""Keeps numbered notes in SQLite and in files on /data, and checks that they are the state of one instant."""

import json
import os
import random
import socket
import sqlite3
import sys
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

DATA = Path("/data")
FILE_BYTES = 100_000
ROW_BYTES = 2_000
DATABASE = sqlite3.connect(DATA / "notes.db")
DATABASE.executescript(
    """pragma journal_mode = wal; pragma synchronous = full;
    create table if not exists notes (number integer primary key);
    create table if not exists bulk (id integer primary key, content blob);"""
)


def value(query: str) -> int:
    return int(DATABASE.execute(query).fetchone()[0] or 0)


def slots() -> int:
    return max(value("select max(id) from bulk") * ROW_BYTES // FILE_BYTES, 1)


def file_of(number: int) -> Path:
    slot = number % slots()
    return DATA / "files" / str(slot % 50) / str(slot)


def content(number: int) -> bytes:
    return (b"%019d\n" % number) * (FILE_BYTES // 20)


def store(number: int) -> None:
    path = file_of(number)
    path.parent.mkdir(parents=True, exist_ok=True)
    with open(path.with_suffix(".new"), "wb") as file:
        file.write(content(number))
        file.flush()
        os.fsync(file.fileno())
    path.with_suffix(".new").rename(path)


def fill(megabytes: int) -> None:
    with DATABASE:
        for _ in range(megabytes * 500_000 // ROW_BYTES):
            DATABASE.execute("insert into bulk (content) values (randomblob(?))", [ROW_BYTES])
    DATABASE.execute("pragma wal_checkpoint(truncate)")
    for number in range(slots()):
        file_of(number).parent.mkdir(parents=True, exist_ok=True)
        file_of(number).write_bytes(os.urandom(FILE_BYTES))
    os.sync()


def write(number: int) -> object:
    # The file comes first, so every committed note has one.
    store(number)
    with DATABASE:
        DATABASE.execute("insert or ignore into notes values (?)", [number])
        row = random.randint(1, value("select max(id) from bulk"))
        DATABASE.execute("update bulk set content = randomblob(?) where id = ?", [ROW_BYTES, row])
    return socket.gethostname()


def check(_: int) -> object:
    last = value("select max(number) from notes")
    recent = range(max(1, last - slots() + 2), last + 1)
    later = file_of(last + 2)
    return {
        "integrity": DATABASE.execute("pragma integrity_check").fetchone()[0],
        "gaps": last - value("select count(*) from notes"),
        "wrong_files": sum(file_of(number).read_bytes() != content(number) for number in recent),
        "files_ahead": int(later.exists() and later.read_bytes() == content(last + 2)),
    }


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        _, verb, number = (self.path + "/0").split("/")[:3]
        actions: dict[str, Callable[[int], object]] = {"write": write, "check": check}
        actions["last"] = lambda _: value("select max(number) from notes")
        body = json.dumps(actions[verb](int(number)) if verb else "notes").encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


if sys.argv[1:]:
    fill(int(sys.argv[1]))
else:
    with open(DATA / "starts", "a") as starts:
        print(int(time.time() * 1_000), file=starts)
    HTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
