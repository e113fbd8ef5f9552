"""A client of HTTP/2 that checks every frame it gets: many streams, small windows, random fields, web sockets, floods."""

import collections
import os
import random
import socket
import ssl
import sys

import h2.connection
import h2.events
from h2.settings import SettingCodes

PLAIN, SECURE, _, CERTIFICATE = sys.argv[1:]


class Client:
    def __init__(self, port):
        self.line = socket.create_connection(("127.0.0.1", port), timeout=30)
        self.line.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if port == SECURE:
            context = ssl.create_default_context(cafile=CERTIFICATE)
            context.set_alpn_protocols(["h2"])
            self.line = context.wrap_socket(self.line, server_hostname="toy.example")
        self.h2 = h2.connection.H2Connection()
        self.h2.initiate_connection()
        self.fields, self.content = collections.defaultdict(dict), collections.defaultdict(bytearray)
        self.ends, self.unread = {}, None
        self.h2.increment_flow_control_window(1 << 20)
        self.until(lambda: self.h2.remote_settings.enable_connect_protocol)

    def ask(self, method, path, *fields, content=None, end=True):
        stream = self.h2.get_next_available_stream_id()
        head = [(":method", method), (":scheme", "https"), (":authority", "toy.example"), (":path", path), *fields]
        self.h2.send_headers(stream, head, end_stream=end and content is None)
        if content is not None:
            self.h2.send_data(stream, content, end_stream=end, pad_length=7)
        return stream

    def until(self, is_so):
        while not is_so():
            self.line.sendall(self.h2.data_to_send())
            got = self.line.recv(1 << 16)
            assert got, "the router closed the connection"
            for event in self.h2.receive_data(got):
                if isinstance(event, (h2.events.ResponseReceived, h2.events.TrailersReceived)):
                    self.fields[event.stream_id].update(event.headers)
                elif isinstance(event, h2.events.DataReceived) and event.stream_id != self.unread:
                    self.content[event.stream_id] += event.data
                    self.h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                elif isinstance(event, (h2.events.StreamEnded, h2.events.StreamReset, h2.events.ConnectionTerminated)):
                    self.ends.setdefault(getattr(event, "stream_id", 0), getattr(event, "error_code", None))

    def answer(self, stream):
        self.until(lambda: stream in self.ends)
        assert self.ends[stream] is None, self.ends[stream]
        return self.content[stream]


def streams_do_not_wait_for_one_that_is_not_read(client):
    client.unread = client.ask("GET", "/large")
    large, hanging = client.ask("GET", "/large"), client.ask("GET", "/hang")
    streams = {client.ask("POST", "/echo", content=b"%d" % n): b"%d" % n for n in range(100)}
    assert all(client.answer(stream) == content for stream, content in streams.items())
    assert len(client.answer(large)) == 3_000_000
    client.h2.reset_stream(hanging)
    assert client.answer(client.ask("HEAD", "/large")) == b""


def trailers_pass_through_small_windows(client):
    client.h2.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 8, SettingCodes.HEADER_TABLE_SIZE: 0})
    stream = client.ask("POST", "/trailed", content=b"x" * 800, end=False)
    client.h2.send_headers(stream, [("sum", "1"), ("x-real-ip", "10.0.0.1")], end_stream=True)
    assert client.answer(stream) == b"x" * 800 and client.fields[stream][b"sum"] == b"1"
    assert b"x-real-ip" not in client.fields[stream]


def answer_that_is_cut_off_is_reset(client):
    stream = client.ask("POST", "/say", content=b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2000\r\n" + b"a" * 0x2000 + b"\r\n?")
    client.until(lambda: stream in client.ends)
    assert client.ends[stream] == 2


def web_socket_is_a_stream(client):
    frame = b"\x81\x82\0\0\0\0hi"
    stream = client.ask("CONNECT", "/socket", (":protocol", "websocket"), ("sec-websocket-version", "13"), content=frame, end=False)
    client.until(lambda: client.content[stream] == frame)
    assert client.fields[stream] == {b":status": b"200"}, client.fields[stream]
    client.h2.send_data(stream, frame, end_stream=True)
    assert client.answer(stream) == frame * 2


def tunnel_is_no_way_to_h2c(client):
    stream = client.ask("CONNECT", "/head", (":protocol", "h2c"), end=False)
    assert b"h2c" not in client.answer(stream) and client.fields[stream][b":status"] == b"502"


def fields_are_read_as_they_were_written(client):
    known = []
    for seed in range(int(os.environ["SEEDS"])):
        rng = random.Random(seed)
        if rng.random() < 0.1:
            client.h2.encoder.header_table_size = rng.choice([0, 100, 4096])
        value = bytes(rng.choices([*range(33, 127), *range(128, 256)], k=rng.choice([0, 1, 9, 127, 500])))
        known = [*known[-30:], (b"x-%d" % rng.randrange(9), value)]
        fields = rng.choices(known, k=rng.randrange(20))
        assert b"".join(b"%s: %s\r\n" % field for field in fields) in client.answer(client.ask("GET", "/head", *fields)), seed


def rapid_reset_is_sent_away(client):
    for _ in range(1000):
        client.h2.reset_stream(client.ask("GET", "/"))
    client.until(lambda: 0 in client.ends)
    assert client.ends[0] == 11


for port in PLAIN, SECURE:
    streams_do_not_wait_for_one_that_is_not_read(Client(port))
    trailers_pass_through_small_windows(Client(port))
    answer_that_is_cut_off_is_reset(Client(port))
    web_socket_is_a_stream(Client(port))
    tunnel_is_no_way_to_h2c(Client(port))
    rapid_reset_is_sent_away(Client(port))
fields_are_read_as_they_were_written(Client(PLAIN))
