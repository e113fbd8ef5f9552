"""A site whose home page redirects. FAULT breaks it, and NOISE is the share of its requests that always fail."""

import os
import random
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

FAULT = os.environ.get("FAULT", "")
NOISE = float(os.environ.get("NOISE", "0"))
PAGES = ("/start", "/cart", "/checkout", "/search", "/items/")
STARTED = time.monotonic()
HANG, CLOSE, GARBAGE, LOOP = -1, -2, -3, -4


def planted(path):
    """The reply that the fault gives in place of the page, if any."""
    is_home = path in ("/", "/start")
    is_late = time.monotonic() - STARTED > 12
    replies = {"hang": HANG, "close": CLOSE, "garbage": GARBAGE, "loop": LOOP}
    reply, _, where = FAULT.partition(":")
    applies = {
        "": True,
        "redirected": path == "/start",
        "others": not is_home,
        "late": is_late,
        "half": not is_home and random.random() < 0.5,
        "fifth": not is_home and random.random() < 0.25,
        "checkout": path in ("/cart", "/checkout"),
    }[where]
    return (replies.get(reply) or int(reply)) if reply and applies else None


def query():
    if "DATABASE_URL" in os.environ:
        import psycopg2

        connection = psycopg2.connect(os.environ["DATABASE_URL"], connect_timeout=15, tcp_user_timeout=15000)
        connection.cursor().execute("select 1")
        connection.close()


class Shop(BaseHTTPRequestHandler):
    def reply(self, status, location=None):
        self.send_response(status)
        if location:
            self.send_header("Location", location)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def do_GET(self):
        reply = planted(self.path)
        if reply == HANG:
            threading.Event().wait(600)
        elif reply == GARBAGE:
            self.wfile.write(b"+OK\r\n")
        elif reply == LOOP:
            self.reply(302, self.path)
        elif reply:
            if reply != CLOSE:
                self.reply(reply)
        elif self.path == "/":
            self.reply(302, "/start")
        elif not self.path.startswith(PAGES):
            self.reply(404)
        else:
            try:
                query()
                self.reply(500 if random.random() < NOISE else 200)
            except Exception:  # noqa: BLE001 - Any error is a 500, as in a framework.
                self.reply(500)

    def log_message(self, *_):
        pass


ThreadingHTTPServer.request_queue_size = 512
ThreadingHTTPServer(("", int(os.environ["PORT"])), Shop).serve_forever()
