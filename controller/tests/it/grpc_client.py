"""The gRPC service as Google's client sees it through docs/controller.proto. Run by grpc.rs: SOCKET ADMIN DEPLOYER READER."""

import http.client
import json
import socket
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor

import grpc
from google.protobuf.empty_pb2 import Empty

pb, services = grpc.protos_and_services("controller.proto")
SOCKET, ADMIN, DEPLOYER, READER = sys.argv[1:]
stub = services.ControllerStub(grpc.insecure_channel(f"unix:{SOCKET}", [("grpc.default_authority", "controller")]))


def rest(method, path, **body):
    connection = http.client.HTTPConnection("controller")
    connection.sock = socket.socket(socket.AF_UNIX)
    with connection.sock:
        connection.sock.connect(SOCKET)
        connection.request(method, path, json.dumps(body), {"Authorization": f"Bearer {ADMIN}"})
        reply = connection.getresponse()
        assert reply.status == 200, reply.read()
        return json.load(reply)


def call(method, token=ADMIN, timeout=60, **fields):
    request = getattr(pb, f"{method}Request", Empty)(**fields)
    return getattr(stub, method)(request, metadata=[("auth-key", token)], timeout=timeout)


def objects(reply):
    return list(getattr(reply, reply.DESCRIPTOR.fields[0].name))


def listed(kind, *names, **fields):
    return [one for reply in call(f"Stream{kind}", name_filters=names, **fields) for one in objects(reply)]


def app(name, **meta):
    return "apps/" + rest("POST", "/apps", name=name, meta=meta)["id"]


def release(parent, **env):
    artifacts = listed("Releases", "apps/mine")[-1].artifacts
    return call("CreateRelease", parent=parent, release=dict(artifacts=artifacts, env=env, processes={"web": {}}))


class Service(unittest.TestCase):
    def follow(self, kind, *names, **fields):
        stream = call(f"Stream{kind}", name_filters=names, **fields)
        self.addCleanup(stream.cancel)
        self.assertTrue(next(stream).page_complete)
        return (one for reply in stream for one in objects(reply))

    def refused(self, code, words, method, **fields):
        with self.assertRaises(grpc.RpcError) as caught:
            list(call(method, **fields))
        self.assertEqual(caught.exception.code().name, code, caught.exception)
        self.assertIn(words, caught.exception.details())

    def test_calls_share_a_connection(self):
        with ThreadPoolExecutor(20) as pool:
            for reply in pool.map(lambda _: call("Status"), range(300)):
                self.assertTrue(reply.version and reply.status == reply.HEALTHY)

    def test_apps_are_paged_and_filtered(self):
        names = [app(f"page{n}", page=str(n)) for n in range(5)][::-1]
        having = lambda op, *values: dict(expressions=[dict(key="page", op=op, values=values)])
        found = lambda *filters: [one.name for one in listed("Apps", *names, label_filters=filters)]
        self.assertEqual(found(having("OP_IN", "4"), having("OP_NOT_IN", "1", "2", "3", "4")), [names[0], names[4]])
        self.assertEqual(found(having("OP_NOT_EXISTS")), [])
        [page] = call("StreamApps", page_size=2, label_filters=[having("OP_EXISTS")])
        self.assertEqual([one.name for one in page.apps], names[:2])
        app("page5", page="5")
        for expected in names[2:4], names[4:]:
            [page] = call("StreamApps", page_token=page.next_page_token, label_filters=[having("OP_EXISTS")])
            self.assertEqual([one.name for one in page.apps], expected)
        self.assertEqual(page.next_page_token, "")

    def test_apps_are_updated_and_followed(self):
        creates, updates = self.follow("Apps", stream_creates=True), self.follow("Apps", stream_updates=True)
        name = app("masked", a="1")
        new = dict(name=name, strategy="one-by-one", deploy_timeout=7)
        masked = call("UpdateApp", app=new, update_mask=dict(paths=["strategy"]))
        self.assertEqual((masked.strategy, masked.deploy_timeout, masked.labels), ("one-by-one", 120, {"a": "1"}))
        whole = call("UpdateApp", app=new)
        self.assertEqual((whole.deploy_timeout, whole.labels), (7, {}))
        self.refused("INVALID_ARGUMENT", "update_mask", "UpdateApp", app=new, update_mask=dict(paths=["release"]))
        rest("DELETE", f"/{name}")
        self.assertEqual([name, app("later")], [next(creates).name, next(creates).name])
        self.assertEqual([next(updates), next(updates)], [masked, whole])
        self.assertTrue(next(updates).HasField("delete_time"))

    def test_release_survives_the_way_there_and_back(self):
        parent = app("copied")
        changes = self.follow("Releases", parent, stream_creates=True, stream_updates=True)
        check = dict(type="http", path="/up", threshold=3, interval=dict(nanos=5 * 10**8), start_timeout=dict(seconds=9))
        port = dict(port=81, proto="tcp", service=dict(display_name="copied-w", check=check))
        web = pb.ProcessType(args=["a"], env={"B": "2"}, ports=[port], volumes=[dict(path="/v")], service="copied-w")
        web.resources["memory"].limit = web.resources["memory"].request = 1 << 28
        new = dict(parent=parent, request_id="once", release=dict(env={"A": "1"}, labels={"l": "m"}, processes={"web": web}))
        first = call("CreateRelease", **new)
        self.assertEqual(first.processes["web"], web)
        self.assertEqual(call("CreateRelease", **new), first)
        self.assertEqual(listed("Releases", parent, first.name), [first])
        rest("DELETE", f"/{first.name}")
        self.assertEqual(next(changes).env, {"A": "[hidden]"})
        self.assertTrue(next(changes).HasField("delete_time"))

        # A copy keeps hidden values, and what messages have no field for.
        ours = rest("POST", "/releases", app_id="copied", env={"A": "1"}, processes={"web": {"priority": "low"}})
        rest("PUT", f"/{parent}/release", id=ours["id"])
        copy = call("CreateRelease", parent=parent, release=next(changes))
        copy = rest("GET", copy.name.removeprefix(parent))
        self.assertEqual((copy["env"], copy["processes"]), (ours["env"], ours["processes"]))

    def test_large_page_comes_in_several_messages(self):
        parent = app("large")
        for _ in range(5):
            call("CreateRelease", parent=parent, release=dict(labels={f"k{n}": "x" * 16_000 for n in range(20)}))
        replies = call("StreamReleases", name_filters=[parent])
        self.assertEqual([(len(one.releases), one.page_complete) for one in replies], [(4, False), (1, True)])
        rest("DELETE", f"/{parent}")

    def test_deployments_and_scales_are_made_and_followed(self):
        parent = app("shop")
        good, bad = release(parent), release(parent, BEHAVE="crash")
        begun = self.follow("Deployments", parent, stream_creates=True)
        ended = self.follow("Deployments", parent, stream_updates=True, status_filters=["COMPLETE", "FAILED"])
        scaled, apps = self.follow("Scales", good.name, stream_updates=True), self.follow("Apps", parent, stream_updates=True)
        self.refused("INVALID_ARGUMENT", "nope", "CreateDeployment", parent=good.name, scale_request=dict(processes={"nope": 1}))
        events = list(call("CreateDeployment", parent=good.name, scale_request=dict(processes={"web": 2})))
        self.assertIn(("web", pb.DeploymentEvent.UP), [(one.job_type, one.job_state) for one in events])
        self.assertEqual(next(apps).release, good.name)
        scale = call("CreateScale", parent=good.name, processes={"web": 1})
        self.assertEqual((scale.state, scale.old_processes), (pb.SCALE_COMPLETE, {"web": 2}))
        self.assertEqual(listed("Scales", parent)[::-1], [next(scaled), next(scaled)])
        self.assertEqual(listed("Scales", parent, scale.name), [scale])
        self.assertEqual(listed("Scales", parent, state_filters=["SCALE_PENDING"]), [])

        self.refused("FAILED_PRECONDITION", "web", "CreateDeployment", parent=bad.name)
        first, second = next(ended), next(ended)
        self.assertEqual([next(begun).name, next(begun).name], [events[0].parent, second.name])
        self.assertEqual((second.status, second.old_release, second.new_release.env), (pb.FAILED, good, {"BEHAVE": "[hidden]"}))
        for kind, expected in ("CODE", [first]), ("CONFIG", [second]), ("ANY", [second, first]):
            self.assertEqual(listed("Deployments", parent, type_filters=[kind]), expected)
        for kind in "Releases", "Scales", "Deployments":
            self.assertEqual(listed(kind, parent, token=READER), [])
            self.assertFalse([one for one in listed(kind, token=READER) if one.name.startswith(parent)])

    def test_waiting_ends_when_it_is_in_vain(self):
        parent = app("stuck")
        never, asked = release(parent, BEHAVE="never"), self.follow("Scales", parent, stream_creates=True)
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(self.refused, "ABORTED", "cancelled", "CreateScale", parent=never.name, processes={"web": 1})
            next(asked)
            events = call("CreateDeployment", parent=never.name)
            waiting.result()
        rest("DELETE", f"/{parent}")
        self.assertRaises(grpc.RpcError, list, events)
        self.assertEqual(events.code().name, "NOT_FOUND")

    def test_tokens_go_as_far_as_their_roles(self):
        changes = self.follow("Releases", token=READER, stream_creates=True)
        theirs = release(app("theirs")).name
        mine = call("CreateRelease", DEPLOYER, parent="apps/mine", release=dict(env={"KEY": "secret"})).name
        self.assertEqual(next(changes).name, mine)
        entry = rest("GET", "/audit?app=mine")[0]
        self.assertEqual((entry["by"], entry["request"]), ("token deployer", "POST /flynn.api.v1.Controller/CreateRelease"))
        self.assertEqual([one.display_name for one in listed("Apps", token=READER)], ["mine"])
        self.assertEqual(listed("Releases", theirs, "apps/mine/releases/" + theirs.split("/")[-1], token=DEPLOYER), [])
        for token, name, value in (DEPLOYER, mine, "secret"), (READER, mine, "[hidden]"), (ADMIN, "apps/mine", "[hidden]"):
            self.assertEqual(listed("Releases", name, token=token)[0].env["KEY"], value)
        for method in pb.DESCRIPTOR.services_by_name["Controller"].methods:
            self.refused("UNAUTHENTICATED", "token", method.name, token="wrong")
        for code, token, parent, name in ("PERMISSION_DENIED", READER, "apps/mine", mine), ("NOT_FOUND", DEPLOYER, "apps/theirs", theirs):
            self.refused(code, "", "UpdateApp", token=DEPLOYER, app=dict(name=parent))
            self.refused(code, "", "CreateRelease", token=token, parent=parent, release={})
            self.refused(code, "", "CreateScale", token=token, parent=name)
            self.refused(code, "", "CreateDeployment", token=token, parent=name)
        self.assertTrue(any(entry.get("refused") for entry in rest("GET", "/audit")))

    def test_wrong_requests_are_told_which_field(self):
        for field, value in dict(page_size=-1, page_token="x", name_filters=["apps/"], state_filters=[9]).items():
            self.refused("INVALID_ARGUMENT", field, "StreamScales", **{field: value})
        self.refused("INVALID_ARGUMENT", "label_filters", "StreamApps", label_filters=[{}] * 1_001)
        self.refused("INVALID_ARGUMENT", "processes", "CreateScale", parent="apps/mine/releases/v1", processes={"web": -1})
        self.refused("NOT_FOUND", "é", "UpdateApp", app=dict(name="apps/" + "é" * 1_500))
        for code, words, wrong in [
            ("INVALID_ARGUMENT", "create_time", dict(create_time=dict(seconds=2**62))),
            ("INVALID_ARGUMENT", "web.ports", dict(processes={"web": dict(ports=[dict(port=70_000)])})),
            ("INVALID_ARGUMENT", "host_network", dict(processes={"web": dict(host_network=True)})),
            ("UNIMPLEMENTED", "web.mounts", dict(processes={"web": dict(mounts=[{}])})),
            ("RESOURCE_EXHAUSTED", "bytes", dict(env={"A": "x" * 3_000_000})),
        ]:
            self.refused(code, words, "CreateRelease", parent="apps/mine", release=wrong)


unittest.main(argv=sys.argv[:1])
