"""Resolves a name for each request and, if it has a database, writes a row through the pool on a new connection."""

import os
import socket
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit


def work():
    if "DATABASE_POOL_URL" not in os.environ:
        socket.getaddrinfo("names-web.internal", 80)
        return
    import pg8000.native

    url = urlsplit(os.environ["DATABASE_POOL_URL"])
    login = {"user": url.username, "password": url.password, "database": url.path[1:]}
    with pg8000.native.Connection(host=url.hostname, port=url.port, **login) as database:
        database.run("insert into requests default values")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        try:
            work()
            status, body = 200, b"done"
        except Exception as error:  # noqa: BLE001 - The test reads any error from the reply.
            status, body = 500, repr(error).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
