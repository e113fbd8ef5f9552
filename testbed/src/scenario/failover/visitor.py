"""Visits pages by name until its input ends. Each visit makes a lookup, and a new connection to every address in the answer."""

import http.client
import itertools
import os
import select
import socket
import sys
import threading
import time

LOG, TIMEOUT_S, NAME, *PATHS = sys.argv[1:]
log = os.open(LOG, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_APPEND)
writes = os.open(f"{LOG}.writes", os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_APPEND)


def fetch(address: str, name: str, path: str) -> None:
    connection = http.client.HTTPConnection(address, timeout=int(TIMEOUT_S))
    try:
        connection.request("GET", path, headers={"Host": name})
        response = connection.getresponse()
        if response.status != 200:
            raise OSError(f"{response.status} {response.getheader('X-Slipway-Error')}")
        if written := response.getheader("X-Written"):
            os.write(writes, f"{written}\n".encode())
    finally:
        connection.close()


def visit(page: str) -> None:
    app, _, path = page.partition("/")
    name = f"{app}.{NAME.partition('.')[2]}" if app else NAME
    began = time.time()
    outcome, step, looked_up = "ok", "lookup", began
    try:
        found = socket.getaddrinfo(name, 80, type=socket.SOCK_STREAM)
        looked_up = time.time()
        for *_, address in found:
            step = str(address[0])
            fetch(step, name, f"/{path}")
    except (OSError, http.client.HTTPException) as error:
        outcome = f"{step} {page}: {error!r}"
    os.write(log, f"{began} {looked_up} {time.time()} {outcome}\n".encode())


for page in itertools.cycle(PATHS):
    if select.select([sys.stdin], [], [], 0.2)[0]:
        break
    threading.Thread(target=visit, args=[page]).start()
