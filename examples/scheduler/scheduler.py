"""A scheduler for services that runs them on the cheapest hosts, and keeps two hosts for each.

An operator prices the hosts with `slipway host tags HOST cost=3`. See README.md.
"""

import http.client
import json
import socket
import time
from typing import Any

SOCKET = "/run/slipway/placement/api.sock"

Json = dict[str, Any]


class Refused(Exception):
    """An error response of the API."""


def call(method: str, path: str, body: Json | None = None) -> Json:
    api = http.client.HTTPConnection("slipway")
    try:
        api.sock = socket.socket(socket.AF_UNIX)
        api.sock.settimeout(60)
        api.sock.connect(SOCKET)
        api.request(method, path, json.dumps(body) if body else None)
        response = api.getresponse()
        answer: Json = json.load(response)
    finally:
        api.close()
    if response.status != 200:
        raise Refused(answer["message"])
    return answer


def cost(host: Json) -> float:
    try:
        return float(host["tags"].get("cost", 0))
    except ValueError:
        return 0


def rank(host: Json, others: list[str]) -> tuple[bool, float]:
    """Lower is better: never all jobs on one host if that can be avoided, and then the lowest cost."""
    return (set(others) == {host["id"]}, cost(host))


def decide(process: Json, hosts: dict[str, Json]) -> Json | None:
    """The next placement for one release of a process type, if it needs one."""
    if not process["hosts"]:
        return None
    jobs = [job for job in process["jobs"] if job["state"] in ("starting", "up")]
    # Jobs on a draining host are about to leave, and do not count.
    staying = [job for job in jobs if hosts[job["host"]]["state"] == "up"]

    def best(others: list[str]) -> Json:
        return min((hosts[name] for name in process["hosts"]), key=lambda host: rank(host, others))

    if process["waiting"]:
        return {"host": best([job["host"] for job in staying])["id"]}
    # A job can move only while all jobs are up.
    if len(process["jobs"]) != process["count"] or any(job["state"] != "up" for job in process["jobs"]):
        return None
    for job in staying:
        others = [other["host"] for other in staying if other is not job]
        if rank(best(others), others) < rank(hosts[job["host"]], others):
            return {"host": best(others)["id"], "replaces": job["id"]}
    return None


def act(state: Json) -> bool:
    """Make one placement, and say whether that changed anything. The next needs a newer state."""
    hosts = {host["id"]: host for host in state["hosts"]}
    for process in sorted(state["processes"], key=lambda process: not process["waiting"]):
        choice = decide(process, hosts)
        if choice is None:
            continue
        name = f"{process['app_name']}/{process['type']}"
        try:
            placed = call("POST", "/place", {"process": process["id"], "revision": state["revision"], **choice})
        except Refused as refusal:
            # Usually, the other job of this scheduler was faster.
            print(f"{name} not placed on {choice['host']}: {refusal}")
            continue
        print(f"{name}: {placed['job']} placed on {choice['host']}")
        return True
    return False


def main() -> None:
    path, problem = "/state", ""
    while True:
        try:
            state = call("GET", path)
            # With `after`, the next response waits for a change.
            path = "/state" if act(state) else f"/state?after={state['revision']}"
            problem = ""
        except (OSError, http.client.HTTPException, Refused) as error:
            # The socket is there only once a process type names this app, and its daemon may restart.
            if str(error) != problem:
                problem = str(error)
                print(f"waiting for {SOCKET}: {problem}")
            time.sleep(1)


if __name__ == "__main__":
    main()
