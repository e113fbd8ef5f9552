"""As much of S3 as an archive uses, in memory and with short pages. Signatures are checked with Amazon's own library."""

import hashlib, sys, threading, urllib.parse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

objects = {}


class Bucket(BaseHTTPRequestHandler):
    def act(self, body):
        headers = {"host": self.headers["host"], "x-amz-date": self.headers["x-amz-date"], "X-Amz-Content-SHA256": hashlib.sha256(body).hexdigest()}
        request, signer = AWSRequest(self.command, f"http://bucket{self.path}", headers), S3SigV4Auth(Credentials("key", "se/cret"), "s3", "north")
        request.context["timestamp"] = headers["x-amz-date"]
        if not self.headers["authorization"].endswith(signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)):
            return 403, b"<Error><Code>SignatureDoesNotMatch</Code></Error>"
        name, query = self.path.removeprefix("/backups/"), dict(urllib.parse.parse_qsl(self.path.partition("?")[2]))
        if query:
            names = [one for one in sorted(objects) if one.startswith(query["prefix"]) and one > query.get("continuation-token", "")]
            page = "".join(f"<Contents><Key>{one}</Key></Contents>" for one in names[:2])
            more = f"<NextContinuationToken>{names[1]}</NextContinuationToken>" if names[2:] else ""
            return 200, f"<ListBucketResult>{page}{more}</ListBucketResult>".encode()
        if self.command == "GET":
            return (200, objects[name]) if name in objects else (404, b"<Error><Code>NoSuchKey</Code></Error>")
        objects.update({name: body}) if self.command == "PUT" else objects.pop(name, None)
        return 200, b""

    def do_GET(self):
        status, body = self.act(self.rfile.read(int(self.headers.get("content-length", 0))))
        self.send_response_only(status)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    do_PUT = do_DELETE = do_GET


threading.Thread(target=ThreadingHTTPServer(("", 9000), Bucket).serve_forever, daemon=True).start()
sys.stdin.read()
