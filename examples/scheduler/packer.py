#!/usr/bin/env python3
"""A scheduler of one's own: runs a command many times, and fills one host before it takes the next.

    packer.py APP TIMES COMMAND...     as root, on any host of the cluster

Slipway's own schedulers spread jobs. This one packs them, say to leave the other hosts free for large ones. It reads the cell,
decides, and commits; when somebody else was quicker on a host, the commit says so and it decides again. See docs/scheduling.md.
"""
import copy, glob, http.client, json, os, socket, sys

RUN_DIR = os.environ.get("SLIPWAY_RUN_DIR", "/run/slipway")


class Api(http.client.HTTPConnection):
    """The schedulers' API, on whichever of their sockets answers."""

    def __init__(self):
        super().__init__("slipway")

    def connect(self):
        for path in sorted(glob.glob(f"{RUN_DIR}/services/scheduler/*.sock")):
            self.sock = socket.socket(socket.AF_UNIX)
            try:
                return self.sock.connect(path)
            except OSError:
                self.sock.close()
        sys.exit(f"no scheduler is listening in {RUN_DIR}")

    def ask(self, method, path, body=None):
        self.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
        reply = self.getresponse()
        answer = json.load(reply)
        if reply.status >= 400:
            sys.exit(f"{answer['code']}: {answer['message']}")
        return answer


def tables(cell):
    """The cell's rows by table and id."""
    found = {}
    for row in cell["rows"]:
        found.setdefault(row["table"], {})[row["id"]] = row
    return found


def like(cell, app, command):
    """What runs the command as a one-off job with the newest release of an app."""
    formations = [row for row in cell.get("formations", {}).values() if row["value"]["app_name"] == app]
    if not formations:
        sys.exit(f"{app} has no running job to use as a template")
    newest = max(formations, key=lambda row: row["revision"])["value"]
    spec = copy.deepcopy(next(iter(newest["processes"].values()))["template"]["spec"])
    spec.update(args=command, lifecycle="batch", process_type="packed")
    for name in ("service", "published"):
        spec.pop(name, None)
    return spec


def choose(cell, spec):
    """The fullest host that has room for one more, and the revision of its ledger that this was decided on."""
    need = spec["resources"].get("memory_bytes") or 0
    best = None
    for name, row in cell["hosts"].items():
        host, ledger = row["value"], cell.get("ledger", {}).get(name)
        held = ledger["value"]["held"]["memory_bytes"] if ledger else 0
        fits = held + need <= host["capacity"]["memory_bytes"]
        if name in cell.get("presence", {}) and host["state"] == "up" and fits and (best is None or held > best[0]):
            best = (held, name, ledger["revision"] if ledger else 0)
    return best and best[1:]


def main(app, times, *command):
    api, left = Api(), int(times)
    while left:
        cell = tables(api.ask("GET", "/cell"))
        spec = like(cell, app, list(command))
        place = choose(cell, spec)
        if place is None:
            sys.exit(f"no host has enough capacity; {left} of {times} were not placed")
        claim = {"host": place[0], "ledger_revision": place[1], "spec": spec}
        reply = api.ask("POST", "/cell/commit", {"mode": "all-or-nothing", "claims": [claim]})
        for job in filter(None, reply["jobs"]):
            print(job, "on", place[0], flush=True)
            left -= 1
        for conflict in reply["conflicts"]:
            print("retrying:", conflict["reason"], file=sys.stderr)


if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    main(*sys.argv[1:])
