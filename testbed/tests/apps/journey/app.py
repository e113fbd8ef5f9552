"""Keeps notes in Postgres, eats memory on request, and writes a last note when it is told to stop."""

import ctypes.util
import os
import signal
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

import pg8000.native


def query(sql, **values):
    url = urlsplit(os.environ["DATABASE_URL"])
    login = {"user": url.username, "password": url.password, "database": url.path[1:]}
    with pg8000.native.Connection(host=url.hostname, port=url.port, **login) as database:
        database.run("create table if not exists notes (id serial, note text)")
        return database.run(sql, **values)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        verb, _, rest = self.path[1:].partition("/")
        if verb == "add":
            query("insert into notes (note) values (:note)", note=rest)
            text = "added"
        elif verb == "notes":
            text = " ".join(row[0] for row in query("select note from notes order by id"))
        elif verb == "eat":
            text = str(len(b"x" * (int(rest) << 20)))
        else:
            text = f"hello {self.headers['X-Forwarded-For']}"
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())


def stop(*_):
    if "DATABASE_URL" in os.environ:
        # Last work that takes a while: a database that was stopped at the same moment would be gone by then.
        time.sleep(2)
        query("insert into notes (note) values ('stopped')")
    os._exit(0)


# psycopg without its binary wheel looks for the library in this way.
assert ctypes.util.find_library("pq"), "libpq is not found"
signal.signal(signal.SIGTERM, stop)
ThreadingHTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
