"""Reports its code, its config and its data, and stores marks in its volume and its Redis."""

import json
import os
import signal
import socket
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

from version import CODE


def redis(*words):
    """Runs one command, and returns the numbers in its reply."""
    url = urlsplit(os.environ["REDIS_URL"])
    login = ["AUTH", url.username or "default", url.password]
    with socket.create_connection((url.hostname, url.port), timeout=5) as connection:
        for command in (login, words, ["QUIT"]):
            parts = "".join(f"${len(word)}\r\n{word}\r\n" for word in command)
            connection.sendall(f"*{len(command)}\r\n{parts}".encode())
        lines = connection.makefile().read().splitlines()
    if len(lines) < 3 or any(line.startswith("-") for line in lines):
        raise OSError(lines)
    return [int(line) for line in lines if line.isdigit()]


def write(mark):
    if os.path.ismount("/data"):
        with open(f"/data/{mark}", "w") as file:
            os.fsync(file.fileno())
    if "REDIS_URL" in os.environ:
        redis("SADD", "marks", mark)


def state():
    return {
        "code": CODE,
        "mark": int(os.environ.get("MARK", "0")),
        "files": [int(name) for name in os.listdir("/data") if name.isdigit()] if os.path.ismount("/data") else None,
        "keys": redis("SMEMBERS", "marks") if "REDIS_URL" in os.environ else None,
    }


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        status, body = 500 if "BROKEN" in os.environ else 200, b"{}"
        try:
            if self.path.startswith("/write/"):
                write(self.path.removeprefix("/write/"))
            elif self.path == "/state":
                body = json.dumps(state()).encode()
        except OSError as error:
            status, body = 500, repr(error).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
ThreadingHTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
