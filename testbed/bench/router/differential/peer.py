"""Python's servers and client for the differential test. `differential.rs` describes the contract."""

import http.client
import sys
import urllib.parse
import wsgiref.simple_server
from collections.abc import Callable, Iterable
from typing import Any


def read_body(environ: dict[str, Any]) -> bytes:
    stream = environ["wsgi.input"]
    length = int(environ.get("CONTENT_LENGTH") or 0)
    return bytes(stream.read() if environ.get("wsgi.input_terminated") else stream.read(length))


def app(environ: dict[str, Any], start: Callable[..., Any]) -> Iterable[bytes]:
    path = environ["PATH_INFO"][1:]
    headers = [("Content-Type", "text/plain")]
    status, parts = 200, [b"done"]
    if path == "echo":
        query = urllib.parse.unquote_to_bytes(environ["QUERY_STRING"].encode("latin-1"))
        parts = [query + read_body(environ)]
    elif path == "stream":
        parts = [b"do", b"ne"]
    elif path == "cookies":
        headers += [("Set-Cookie", f"c{number}=v") for number in range(150)]
    elif path == "twice":
        headers += [("Content-Length", "4")] * 2
    elif path.isdigit():
        status, parts = int(path), []
    start(f"{status} Status", headers)
    return parts


def request(method: str, url: str, size: str, framing: str) -> str:
    parts = urllib.parse.urlsplit(url)
    connection = http.client.HTTPConnection(parts.netloc, timeout=10)
    target = urllib.parse.quote(f"{parts.path}?{parts.query}", safe="/?=[]|{}^")
    body = b"u" * int(size)
    connection.request(method, target, iter([body]) if framing == "chunked" else body or None)
    response = connection.getresponse()
    return f"{response.status} {len(response.read())}"


def main() -> None:
    if sys.argv[1:]:
        wsgiref.simple_server.make_server("127.0.0.1", int(sys.argv[1]), app).serve_forever()
    for line in sys.stdin:
        try:
            print(request(*line.split()))
        except (OSError, http.client.HTTPException) as error:
            print(repr(error))


if __name__ == "__main__":
    main()
