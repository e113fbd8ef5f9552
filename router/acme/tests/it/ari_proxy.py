"""Adds renewal information (RFC 9773) to a Pebble that lacks it: ari_proxy.py PORT PEBBLE_PORT.

The window of a certificate is in the file that has its identifier as name. The file `requests` logs what the client sent.
"""

import base64
import http.client
import http.server
import json
import pathlib
import ssl
import sys

PORT, PEBBLE_PORT = map(int, sys.argv[1:])
FUTURE = '{"suggestedWindow": {"start": "2999-01-01T00:00:00Z", "end": "2999-01-02T00:00:00Z"}}'


def log(line):
    with open("requests", "a") as file:
        print(line, file=file)


class Proxy(http.server.BaseHTTPRequestHandler):
    def respond(self, status, headers, body):
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "transfer-encoding", "connection"):
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)

    def forward(self, body):
        pebble = http.client.HTTPSConnection(
            "127.0.0.1", PEBBLE_PORT, context=ssl.create_default_context(cafile="own.pem")
        )
        pebble.request(self.command, self.path, body, dict(self.headers))
        response = pebble.getresponse()
        return response.status, response.getheaders(), response.read()

    def do_GET(self):
        if self.path.startswith("/renewal-info/"):
            window = pathlib.Path(pathlib.PurePath(self.path).name)
            log(f"info {window}")
            text = window.read_text() if window.exists() else FUTURE
            return self.respond(200, [("Retry-After", "7200")], text.encode())
        status, headers, body = self.forward(None)
        if self.path == "/dir":
            body = json.dumps(json.loads(body) | {"renewalInfo": f"https://127.0.0.1:{PORT}/renewal-info"}).encode()
        return self.respond(status, headers, body)

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        payload = json.loads(base64.urlsafe_b64decode(json.loads(body)["payload"] + "==") or "{}")
        replaces = payload.get("replaces")
        if replaces and pathlib.Path("already-replaced").exists():
            log(f"refused {replaces}")
            return self.respond(409, [], b'{"type": "urn:ietf:params:acme:error:alreadyReplaced"}')
        status, headers, body = self.forward(body)
        if "identifiers" in payload and status == 201:
            log(f"order {replaces}")
        return self.respond(status, headers, body)


server = http.server.ThreadingHTTPServer(("127.0.0.1", PORT), Proxy)
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("own.pem", "own.key")
server.socket = tls.wrap_socket(server.socket, server_side=True)
server.serve_forever()
