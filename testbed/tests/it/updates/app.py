"""Answers with the planted fix.

`/postgres`, `/mysql` and `/redis` first write a new id to that database, and add its number of ids. The header `X-Written` has the id.
With `/all` after such a path, the response is the list of ids.
"""

import os
import sys
import time
import uuid
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit

FILE = Path("/etc/planted-fix")
FIX = FILE.read_text() if FILE.exists() else "none"
if FIX == "broken":
    sys.exit("the base layer is broken")


def connect(engine):
    if engine == "mysql":
        import pymysql

        url = urlsplit(os.environ["MYSQL_URL"])
        # With TLS, PyMySQL loads all CA certificates for each connection.
        login = {"user": url.username, "password": url.password, "ssl_disabled": True}
        return pymysql.connect(host=url.hostname, port=url.port, database=url.path[1:], connect_timeout=2, **login)
    import pg8000.dbapi

    url = urlsplit(os.environ["DATABASE_URL"])
    return pg8000.dbapi.connect(url.username, url.hostname, url.path[1:], url.port, url.password, timeout=10)


def write(engine, key, wants_all):
    if engine == "redis":
        import redis

        with redis.Redis.from_url(os.environ["REDIS_URL"], socket_timeout=2, decode_responses=True) as client:
            client.sadd("visits", key)
            return " ".join(client.smembers("visits")) if wants_all else client.scard("visits")
    with closing(connect(engine)) as connection:
        cursor = connection.cursor()
        cursor.execute("create table if not exists visits (id char(32) primary key)")
        cursor.execute("insert into visits values (%s)", [key])
        connection.commit()
        cursor.execute("select id from visits" if wants_all else "select count(*) from visits")
        return " ".join(str(row[0]) for row in cursor.fetchall())


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        status, body, written = 200, FIX, None
        engine, _, rest = self.path[1:].partition("/")
        # A switchover ends connections, so the app connects again, as the manual asks of it.
        deadline = time.monotonic() + 20
        while engine in ("postgres", "mysql", "redis") and not written and time.monotonic() < deadline:
            key = uuid.uuid4().hex
            try:
                status, body = 200, f"{FIX} {write(engine, key, rest == 'all')}"
                written = f"{engine} {key}"
            except Exception as error:  # noqa: BLE001 - Each client has errors of its own.
                status, body = 500, repr(error)
                print("retry", engine, body, flush=True)
                time.sleep(0.2)
        self.send_response_only(status)
        if written:
            self.send_header("X-Written", written)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())


ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
