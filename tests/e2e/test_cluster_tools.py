"""`redoubt cli --cluster`, `cli -c` and `benchmark --cluster` on a cluster of real redis-server nodes, beside redis-cli."""

import json
import os
import re
import shutil
import signal
import subprocess

import pytest

from harness import PATIENCE, World, free_port, redoubt_binary, wait_until
from test_cluster import wait_whole

pytestmark = pytest.mark.redoubt_only


# KINDS="redoubt redoubt ..." (eight words) runs the same on other nodes.
KINDS = os.environ.get("KINDS", "redis " * 8).split()


def run(words, stdin=""):
    """Runs a tool to its end: (exit code, standard output, standard error)."""
    done = subprocess.run(
        [str(word) for word in words], input=stdin, capture_output=True, text=True, timeout=4 * PATIENCE,
        env={**os.environ, "TERM": "dumb"},
    )
    return done.returncode, done.stdout, done.stderr


class Cluster:
    """Three masters, three replicas, and two nodes that stand aside."""

    def __init__(self, world):
        self.world = world
        self.nodes = [self.node(at, kind) for at, kind in enumerate(KINDS)]
        self.names = {node: node.cmd("CLUSTER", "MYID") for node in self.nodes}
        self.masters, self.spare = self.nodes[:3], self.nodes[6:]
        self.entry = address(self.nodes[0])

    def node(self, at, kind):
        return self.world.server(
            kind, "cluster-enabled yes", f"cluster-port {free_port()}", "cluster-node-timeout 2000", name=f"node{at}",
        )

    def ours(self, *words, stdin=""):
        return run([redoubt_binary(), "cli", "--cluster", *words], stdin)

    def theirs(self, *words, stdin=""):
        return run([shutil.which("redis-cli"), "--cluster", *words], stdin)

    def good(self, *words, stdin=""):
        code, out, err = self.ours(*words, stdin=stdin)
        assert code == 0, out + err
        return out

    def owner(self, slot):
        """The master that all masters call the owner of a slot."""
        def agreed():
            owners = set()
            for master in self.masters:
                for first, last, where, *_ in master.cmd("CLUSTER", "SLOTS"):
                    if first <= slot <= last:
                        owners.add(where[1])
            return next((node for node in self.nodes if {node.port} == owners), None)
        return wait_until(lambda: len(self.masters) and agreed(), f"one owner of slot {slot}")

    def wait_well(self):
        wait_until(lambda: self.ours("check", self.entry)[0] == 0, "a cluster without faults", every=0.1)


def address(node):
    return f"{node.ip}:{node.port}"


@pytest.fixture(scope="module")
def cluster():
    world = World("cluster-tools")
    try:
        cluster = Cluster(world)
        nodes = [address(node) for node in cluster.nodes[:6]]
        plan = cluster.theirs("create", *nodes, "--cluster-replicas", 1, stdin="no\n")
        ours = cluster.ours("create", *nodes, "--cluster-replicas", 1, stdin="no\n")
        # redis-cli exchanges replicas by chance: who follows whom is its own affair.
        without = lambda result: (result[0], re.sub(r"(?m)^   replicates .*\n", "", result[1]), result[2])
        assert without(plan) == without(ours)
        assert "nothing has been changed" in cluster.good("create", *nodes, "--cluster-dry-run")
        out = cluster.good("create", *nodes, "--cluster-replicas", 1, "--cluster-yes")
        assert out.endswith("[OK] All 16384 slots covered.\n")
        # It serves at once, whichever node is asked.
        assert all("cluster_state:ok" in node.cmd("CLUSTER", "INFO") for node in cluster.nodes[:6])
        wait_whole(cluster.nodes[:6])
        for replica in cluster.nodes[3:6]:
            replica.wait_link_up()
        yield cluster
    finally:
        world.close(keep=False)


@pytest.mark.full
def test_outputs_are_those_of_redis_cli(cluster):
    entry, (first, second, third) = cluster.entry, [cluster.names[node] for node in cluster.masters]
    replica = cluster.names[cluster.nodes[4]]
    different = []
    for words, stdin in [
        (["check", entry], ""),
        (["check", *entry.split(":"), "--cluster-search-multiple-owners"], ""),
        (["info", address(cluster.nodes[5])], ""),
        (["call", entry, "config", "get", "port", "--cluster-only-replicas"], ""),
        (["call", entry, "dbsize", "--cluster-only-masters"], ""),
        (["call", entry, "nonsense"], ""),
        (["reshard", entry, "--cluster-from", first, "--cluster-to", second, "--cluster-slots", 7], "no\n"),
        (["reshard", entry, "--cluster-from", f"{first},{third}", "--cluster-to", second, "--cluster-slots", 100], "no\n"),
        (["reshard", entry, "--cluster-from", second, "--cluster-to", second, "--cluster-slots", 1], ""),
        (["reshard", entry, "--cluster-from", "all", "--cluster-to", replica, "--cluster-slots", 1], ""),
        (["rebalance", entry], ""),
        (["rebalance", entry, "--cluster-simulate", "--cluster-weight", f"{first[:9]}=2", f"{third}=0.5"], ""),
        (["rebalance", entry, "--cluster-weight", "nobody=2"], ""),
        (["del-node", entry, "nobody"], ""),
        (["del-node", entry, first], ""),
        (["add-node", entry, address(cluster.nodes[1])], ""),
        (["add-node", address(cluster.spare[0]), entry, "--cluster-slave", "--cluster-master-id", "nobody"], ""),
        (["create", entry, address(cluster.nodes[1]), address(cluster.nodes[2])], ""),
        (["create", "nonsense", entry], ""),
        (["set-timeout", entry, 99], ""),
        (["import", entry], ""),
        (["import", entry, "--cluster-from", address(cluster.nodes[1])], ""),
        (["check", "127.0.0.1:1"], ""),
        (["check", "nonsense"], ""),
        (["check"], ""),
        (["nonsense", entry], ""),
    ]:
        ours, theirs = cluster.ours(*words, stdin=stdin), cluster.theirs(*words, stdin=stdin)
        if ours != theirs:
            different.append((words, ours, theirs))
    assert not different


@pytest.mark.full
def test_growing_and_shrinking_keep_every_key(cluster):
    """A master and a replica join, slots with keys move to and fro, both leave."""
    tool = [redoubt_binary(), "cli", "-c", "-p", cluster.nodes[0].port]
    keys = [f"{{k{at % 5}}}:{at}" for at in range(60)]
    code, out, err = run(tool, "".join(f"set {key} {key}\n" for key in keys))
    assert code == 0 and "-> Redirected to slot" in out, err
    master, replica = cluster.spare
    assert cluster.good("add-node", address(master), cluster.entry).endswith("[OK] New node added correctly.\n")
    out = cluster.good(
        "add-node", address(replica), cluster.entry, "--cluster-slave", "--cluster-master-id", cluster.names[master]
    )
    assert f">>> Configure node as replica of {address(master)}." in out
    slot = master.cmd("CLUSTER", "KEYSLOT", "k1")
    owner = cluster.owner(slot)
    # All slots up to the one with keys: the lowest go first.
    first = min(low for low, high, where, *_ in master.cmd("CLUSTER", "SLOTS") if where[1] == owner.port)
    for low, high, where, *_ in master.cmd("CLUSTER", "SLOTS"):
        if where[1] == owner.port and low > first:
            raise AssertionError("the owner has slots in one piece")
    move = ["reshard", cluster.entry, "--cluster-slots", 20, "--cluster-yes", "--cluster-pipeline", 5]
    target = ["--cluster-from", cluster.names[owner], "--cluster-to", cluster.names[master]]
    out = cluster.good(*move, *target)
    assert len(re.findall(r"(?m)^Moving slot \d+ from \S+ to \S+: \.*$", out)) == 20
    # The slot with keys moves alone, as a repair finishes what was begun by hand.
    master.cmd("CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.names[owner])
    owner.cmd("CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.names[master])
    out = cluster.good("fix", cluster.entry)
    assert f">>> Case 1: Moving slot {slot} from {address(owner)} to {address(master)}" in out
    assert f"Moving slot {slot} from {address(owner)} to {address(master)}: {'.' * 12}\n" in out
    assert cluster.owner(slot) is master and master.cmd("DBSIZE") == 12
    assert "is not empty! Reshard data away" in cluster.ours("del-node", cluster.entry, cluster.names[master])[1]
    back = ["--cluster-from", cluster.names[master], "--cluster-to", cluster.names[owner], "--cluster-slots", 21]
    cluster.good("reshard", cluster.entry, "--cluster-yes", *back)
    assert cluster.owner(slot) is owner
    assert "RESET SOFT" in cluster.good("del-node", cluster.entry, cluster.names[replica])
    cluster.good("del-node", cluster.entry, cluster.names[master])
    code, out, err = run(tool, "".join(f"get {key}\n" for key in keys))
    assert [line for line in out.splitlines() if not line.startswith("->")] == keys
    cluster.wait_well()


@pytest.mark.full
def test_fix_finds_owners_and_gathers_keys(cluster):
    first, second, third = cluster.masters
    tool = [redoubt_binary(), "cli", "-c", "-p", first.port]
    assert run(tool, "".join(f"set {{fix}}{at} {at}\n" for at in range(9)))[0] == 0
    slot = first.cmd("CLUSTER", "KEYSLOT", "fix")
    owner = cluster.owner(slot)
    other = next(node for node in cluster.masters if node is not owner)
    empty = next(s for s in range(16384) if s != slot and first.cmd("CLUSTER", "COUNTKEYSINSLOT", s) == 0)

    # Half of the keys have gone when the move is broken off.
    other.cmd("CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.names[owner])
    owner.cmd("CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.names[other])
    for at in range(3):
        owner.cmd("MIGRATE", other.ip, other.port, f"{{fix}}{at}", 0, 5000)
    code, out, _ = cluster.ours("check", cluster.entry)
    assert code == 1 and f"[WARNING] The following slots are open: {slot}." in out
    assert "Would close slot" in cluster.good("fix", cluster.entry, "--cluster-dry-run")
    assert f"*** Found keys about slot {slot} in non-owner node {address(other)}!" in cluster.good("fix", cluster.entry)
    assert owner.cmd("CLUSTER", "COUNTKEYSINSLOT", slot) == 9 and cluster.owner(slot) is owner

    # Nobody owns two slots, one of them with keys.
    for node in cluster.masters:
        node.cmd("CLUSTER", "DELSLOTS", slot, empty)
    code, out, _ = cluster.ours("fix", cluster.entry, stdin="no\n")
    assert code == 1 and f"have no keys across the cluster:\n[{empty}]\n" in out
    out = cluster.good("fix", cluster.entry, stdin="yes\nyes\n")
    assert f">>> Covering slot {slot} with {address(owner)}" in out
    cluster.wait_well()
    assert cluster.owner(slot) is owner and owner.cmd("CLUSTER", "COUNTKEYSINSLOT", slot) == 9


@pytest.mark.full
def test_an_interrupted_move_goes_on(cluster):
    first, second, _ = cluster.masters
    words = ["reshard", cluster.entry, "--cluster-from", cluster.names[first], "--cluster-to", cluster.names[second]]
    before = set(range(16384)) & slots(first)
    tool = subprocess.Popen(
        [redoubt_binary(), "cli", "--cluster", *words, "--cluster-slots", "1000", "--cluster-yes"],
        stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
    )
    for line in tool.stdout:
        if line.startswith("Moving slot"):
            tool.send_signal(signal.SIGINT)
            break
    _, err = tool.communicate(timeout=PATIENCE)
    assert tool.returncode == 1 and "of 1000 slots have moved, and none is left open" in err
    cluster.wait_well()
    assert 0 < len(before - slots(first)) < 1000
    again = err.strip().splitlines()[-1].split()
    assert run([redoubt_binary(), *again[1:]])[0] == 0
    assert len(before - slots(first)) == 1000
    cluster.wait_well()
    back = ["reshard", cluster.entry, "--cluster-from", cluster.names[second], "--cluster-to", cluster.names[first]]
    cluster.good(*back, "--cluster-slots", 1000, "--cluster-yes")


def slots(node):
    """The slots that a master takes for its own."""
    found = set()
    for first, last, where, *_ in node.cmd("CLUSTER", "SLOTS"):
        if where[1] == node.port:
            found.update(range(first, last + 1))
    return found


def test_import(cluster):
    source = cluster.world.server("redis", name="source")
    for db, key, value in [(0, "a", "plain"), (0, "b", "plain"), (1, "a", "one")]:
        client = source.client(db=db)
        client.set(key, value)
    from_source = ["import", cluster.entry, "--cluster-from", address(source)]

    code, out, _ = cluster.ours(*from_source)
    assert code == 1 and "also has keys in database 1" in out and source.cmd("DBSIZE") == 2
    source.client(db=1).flushdb()

    # As redis-cli does it: database 0, keys as they are.
    copied = cluster.good(*from_source, "--cluster-copy")
    assert sorted(copied.splitlines()[-2:]) == sorted(cluster.theirs(*from_source, "--cluster-copy", "--cluster-replace")[1]
                                                      .splitlines()[-2:])
    code, out, _ = cluster.ours(*from_source)
    assert code == 1 and "BUSYKEY" in out
    cluster.good(*from_source, "--cluster-replace")
    assert source.cmd("DBSIZE") == 0
    assert run([redoubt_binary(), "cli", "-c", "-p", cluster.nodes[0].port, "get", "a"])[1].strip() == "plain"


@pytest.mark.full
def test_backup_and_timeout(cluster):
    folder = cluster.world.dir / "backup"
    folder.mkdir()
    assert cluster.good("backup", cluster.entry, folder).endswith(f"[OK] Backup created into: {folder}\n")
    nodes = json.loads((folder / "nodes.json").read_text())
    ours = (folder / "nodes.json").read_text()
    assert sum(node["slots_count"] for node in nodes) == 16384
    files = sorted(path.name for path in folder.glob("*.rdb"))
    assert files == sorted(f"redis-node-{n.ip}-{n.port}-{cluster.names[n]}.rdb" for n in cluster.masters)
    assert all((folder / name).read_bytes().startswith(b"REDIS") for name in files)
    cluster.theirs("backup", cluster.entry, folder)
    assert (folder / "nodes.json").read_text() == ours
    assert cluster.good("set-timeout", cluster.entry, 2500).endswith(">>> New node timeout set. 6 OK, 0 ERR.\n")
    assert cluster.masters[1].cmd("CONFIG", "GET", "cluster-node-timeout")[1] == "2500"


def test_benchmark_reaches_every_master(cluster):
    counts = lambda: [int(re.search(r"cmdstat_set:calls=(\d+)", node.cmd("INFO", "commandstats")).group(1))
                      for node in cluster.masters]
    for node in cluster.masters:
        node.cmd("CONFIG", "RESETSTAT")
    words = [redoubt_binary(), "benchmark", "--cluster", "-p", cluster.nodes[0].port, "-c", 6, "-r", 100]
    code, out, err = run([*words, "-n", 600, "-t", "set,lpush,mset"])
    assert code == 0, err
    assert out.startswith("Cluster has 3 master nodes:\n\nMaster 0: ") and "  cluster mode: yes (3 masters)\n" in out
    # Who answers quicker gets more.
    assert sum(counts()) == 600 and min(counts()) > 0
    code, out, _ = run([*words, "-n", 60, "-q", "set", "mine{tag}", "1"])
    assert code == 0 and "set mine{tag} 1: " in out and sum(counts()) == 660
