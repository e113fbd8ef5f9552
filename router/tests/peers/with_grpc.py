"""A client and a server of gRPC with the router between them."""

import os
import queue
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import grpc

PLAIN, SECURE, BACKEND, CERTIFICATE = sys.argv[1:]
ended = threading.Semaphore(0)


def once(request, context):
    if not request:
        context.abort(grpc.StatusCode.NOT_FOUND, "nothing")
    context.set_trailing_metadata([("length", str(len(request)))])
    return request


def talk(requests, context):
    context.add_callback(ended.release)
    yield from requests


def refuse(_, context):
    context.abort(grpc.StatusCode.PERMISSION_DENIED, "not you")


methods = {
    "Once": grpc.unary_unary_rpc_method_handler(once),
    "Cancel": grpc.unary_unary_rpc_method_handler(lambda _, context: context.cancel() or b""),
    "Talk": grpc.stream_stream_rpc_method_handler(talk),
    "Refuse": grpc.stream_unary_rpc_method_handler(refuse),
}
server = grpc.server(ThreadPoolExecutor(8), [grpc.method_handlers_generic_handler("toy", methods)])
server.add_insecure_port(f"127.0.0.1:{BACKEND}")
server.start()

options = [("grpc.enable_http_proxy", 0), ("grpc.ssl_target_name_override", "toy.example")]
trust = grpc.ssl_channel_credentials(open(CERTIFICATE, "rb").read())
for channel in grpc.insecure_channel(f"127.0.0.1:{PLAIN}", options), grpc.secure_channel(f"127.0.0.1:{SECURE}", trust, options):
    call = channel.unary_unary("/toy/Once")
    requests = [os.urandom(size) for size in [3_000_000] * 3 + [10] * 200]
    for request, answer in [(request, call.future(request, timeout=60)) for request in requests]:
        assert answer.result() == request and ("length", str(len(request))) in answer.trailing_metadata()
    missing = call.future(b"", timeout=60)
    assert (missing.code(), missing.details()) == (grpc.StatusCode.NOT_FOUND, "nothing")
    refused = channel.stream_unary("/toy/Refuse").future(iter([bytes(100_000)] * 500), timeout=60)
    assert refused.code() == grpc.StatusCode.PERMISSION_DENIED, refused
    for end in "close", "cancel":
        said = queue.Queue()
        heard = channel.stream_stream("/toy/Talk")(iter(said.get, None), timeout=60)
        for n in range(100):
            said.put(b"%d" % n)
            assert next(heard) == b"%d" % n
        if end == "cancel":
            heard.cancel()
        said.put(None)
        assert ended.acquire(timeout=30) and (end == "cancel" or list(heard) == [])
    # Calls that the server gives up open no circuit.
    for _ in range(10):
        assert channel.unary_unary("/toy/Cancel").future(b"", timeout=60).code() == grpc.StatusCode.CANCELLED
    assert call(b"x", timeout=60) == b"x"
    channel.close()
server.stop(0).wait()
