"""Mutated requests through the router. Whatever it lets through, h11 must read the same before it and behind it, and so must the
lenient parser of Python's own library, that of Node.js (llhttp) and that of gunicorn behind it, unless they refuse it."""

import collections
import contextlib
import http.client
import io
import os
import random
import re
import socket
import sys
import threading
import types

import gunicorn.config
import gunicorn.http
import h11
import httptools

PLAIN, _, BACKEND, _ = sys.argv[1:]
HIDDEN = b"GET /hidden HTTP/1.1\r\nHost: h\r\n\r\n"
CORPUS = [
    b"POST /a HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%s" % (len(HIDDEN), HIDDEN),
    b"POST /b HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n%x;e=1\r\n%s\r\n0\r\nSum: 1\r\n\r\n" % (len(HIDDEN), HIDDEN),
    b"GET /c?d HTTP/1.1\r\nHost: h\r\nConnection: keep-alive, x\r\nX: y\r\n\r\n",
]
WORDS = [bytes([byte]) for byte in b"\r\n\0 \t\x0b:;,0-+_\x85"] + [b"\r\n", b"0\r\n\r\n", b"Content-Length: 3\r\n", b"Transfer-Encoding: chunked\r\n"]
heard, faults, agreed = [], [], collections.Counter()
UNICORN = gunicorn.config.Config()


def escape_target(text):
    """h11 refuses a raw byte in a target, which the router escapes. Only the first request is changed: the rest may be content."""
    return re.sub(rb"\A[^ \r\n]+ [^ \r\n]*", lambda line: line[0].replace(b"\x85", b"%85"), text)


def requests(read, prepare=bytes):
    """Whole requests, until the end. What follows each goes through `prepare`."""
    parser = h11.Connection(h11.SERVER)
    while not isinstance(event := parser.next_event(), h11.ConnectionClosed):
        if event is h11.NEED_DATA:
            more = read(1 << 16)
            if not more:
                return
            parser.receive_data(more)
        elif isinstance(event, h11.Request):
            head, content = event, b""
        elif isinstance(event, h11.Data):
            content += event.data
        else:
            yield head, content
            # RFC 9112 2.2 asks a server to pass over an empty line before a request, and h11 does not.
            rest, parser = parser.trailing_data[0].removeprefix(b"\r\n"), h11.Connection(h11.SERVER)
            if rest:
                parser.receive_data(prepare(rest))


def by_llhttp(text):
    parts, contents = [], []
    calls = types.SimpleNamespace(on_body=parts.append, on_message_complete=lambda: contents.append(b"".join(parts)))
    httptools.HttpRequestParser(calls).feed_data(text)
    return contents


def by_gunicorn(text):
    return [request.body.read() for request in gunicorn.http.RequestParser(UNICORN, [text], ("127.0.0.1", 1))]


def serve(line):
    parts = []
    try:
        for head, content in requests(lambda most: parts.append(line.recv(most)) or parts[-1]):
            for parse in by_llhttp, by_gunicorn:
                with contextlib.suppress(httptools.HttpParserError, gunicorn.http.errors.ParseException):
                    assert parse(b"".join(parts)) == [content], (parse, parts)
                    agreed[parse] += 1
            parts.clear()
            lenient = http.client.parse_headers(io.BytesIO(b"".join(b"%s: %s\r\n" % field for field in head.headers)))
            assert [name.encode() for name in lenient] == [name for name, _ in head.headers], head
            heard.append((head.method, head.target, content))
            line.sendall(b"HTTP/1.1 204 \r\n\r\n")
    except (h11.RemoteProtocolError, gunicorn.http.errors.NoMoreData, AssertionError) as fault:
        faults.append(fault)
    line.close()


def accept(listener):
    while True:
        threading.Thread(target=serve, args=listener.accept()[:1], daemon=True).start()


threading.Thread(target=accept, args=[socket.create_server(("127.0.0.1", int(BACKEND)), reuse_port=True)], daemon=True).start()
seeds, passed, pipelined = int(os.environ["SEEDS"]) * 8, 0, 0
for seed in range(seeds):
    rng = random.Random(seed)
    text = bytearray(rng.choice(CORPUS) + rng.choice(CORPUS))
    for _ in range(rng.randint(1, 3)):
        at = rng.randrange(1, len(text))
        text[at : at + rng.choice([0, 0, 1, 4])] = rng.choice([b"", *WORDS])
    meant, read = [], io.BytesIO(escape_target(text)).read
    try:
        meant.extend((head.method, head.target, content) for head, content in requests(read, escape_target))
    except h11.RemoteProtocolError:
        pass
    heard.clear()
    with socket.create_connection(("127.0.0.1", PLAIN), timeout=30) as line:
        line.sendall(text)
        # The router begins no further request once it has seen the client's FIN, so the answers come first.
        answers = b""
        while answers.count(b"HTTP/1.1 204") < len(meant) and (more := line.recv(1 << 16)):
            answers += more
        line.shutdown(socket.SHUT_WR)
        while line.recv(1 << 16):
            pass
    assert not faults and heard == meant[: len(heard)], (seed, text, heard, meant, faults)
    passed += len(heard)
    pipelined += len(heard) > 1
assert passed > seeds / 4, f"only {passed} requests came through: nothing was compared"
assert pipelined > seeds / 20, f"only {pipelined} connections carried a second request"
assert min(agreed[by_llhttp], agreed[by_gunicorn]) > passed * 0.8, (passed, agreed)
