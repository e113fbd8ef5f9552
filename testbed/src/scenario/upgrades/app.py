"""Resolves a name and writes a row through the pool for each request. Connections are reused, as in most apps."""

import os
import queue
import socket
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

import pg8000.native

URL = urlsplit(os.environ["DATABASE_POOL_URL"])
IDLE: "queue.SimpleQueue[pg8000.native.Connection]" = queue.SimpleQueue()


def work() -> None:
    socket.getaddrinfo(URL.hostname, URL.port)
    try:
        database = IDLE.get_nowait()
    except queue.Empty:
        database = pg8000.native.Connection(URL.username, URL.hostname, URL.path[1:], URL.port, URL.password)
    database.run("insert into requests default values")
    IDLE.put(database)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        try:
            work()
            status, body = 200, b""
        except Exception as error:  # noqa: BLE001 - The test reads any error from the reply.
            status, body = 500, repr(error).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
