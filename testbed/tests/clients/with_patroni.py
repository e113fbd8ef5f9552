"""What Patroni does with its store, by its own driver for etcd v3. Arguments: HOST:PORT of each member."""
import json
import sys
import threading
import time

from patroni.dcs import get_dcs


def node(name):
    return get_dcs({
        "scope": "wire", "name": name, "ttl": 20, "loop_wait": 2, "retry_timeout": 5,
        "etcd3": {"hosts": ",".join(sys.argv[1:])},
    })


def soon(what):
    """Each driver reads what its own watch has told it, a moment later than it is written."""
    end = time.monotonic() + 60
    while not what():
        assert time.monotonic() < end, "it is not so"
        time.sleep(0.01)


one, two = node("one"), node("two")
assert one.initialize(create_new=True, sysid="7") is True
assert not two.initialize(create_new=True, sysid="8"), "the second is late"
assert one.set_config_value(json.dumps({"ttl": 20}))
for dcs in (one, two):
    assert dcs.touch_member({"conn_url": f"postgres://{dcs._name}/", "state": "running", "role": "replica"})
assert one.attempt_to_acquire_leader()
assert not two.attempt_to_acquire_leader(), "there is one already"

soon(lambda: two.get_cluster().leader and two.get_cluster().leader.name == "one")
cluster = two.get_cluster()
assert cluster.initialize == "7", cluster
assert cluster.leader.name == "one", cluster
assert sorted(member.name for member in cluster.members) == ["one", "two"], cluster
assert cluster.config.data == {"ttl": 20}, cluster

assert one.update_leader(4711)
soon(lambda: two.get_cluster().last_lsn == 4711)
assert one.set_sync_state_value(json.dumps({"leader": "one", "sync_standby": "two"}), None)

# A watch ends as soon as the leader's key goes, long before its time.
soon(lambda: one.get_cluster().leader and one.get_cluster().leader.name == "one")
threading.Timer(1, one.delete_leader).start()
while two.get_cluster().leader:
    assert two.watch(None, 60), "the watch timed out"
assert two.attempt_to_acquire_leader()
soon(lambda: two.get_cluster().leader.name == "two")
assert two.delete_cluster()
soon(lambda: not two.get_cluster().members)
print("well")
