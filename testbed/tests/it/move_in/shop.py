"""An app that writes for each request, and answers with the number of its new row."""

import os
import random
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2

URL = os.environ["DATABASE_URL"]
WRITE = """
with one as (update accounts set balance = balance + 1 where id = %s)
insert into visits default values returning id
"""


class Shop(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1
    database = None

    def do_GET(self):
        status, body = 500, "this app rejects the new database"
        if ".internal" not in URL or not os.environ.get("REJECTS_NEW"):
            if self.database is None:
                self.database = psycopg2.connect(URL)
                self.database.autocommit = True
            cursor = self.database.cursor()
            cursor.execute(WRITE, [random.randint(1, 1000)])
            status, body = 200, str(cursor.fetchone()[0])
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_):
        pass


ThreadingHTTPServer(("", int(os.environ["PORT"])), Shop).serve_forever()
