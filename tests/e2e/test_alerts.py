"""Each shipped alert in each shape of `redoubt node`: silent on a healthy group, and firing for its fault.

Real scrapes are stretched over time and given to promtool, so no test waits for a rule's `for`. Every alert meets a
real fault in every shape, except those in EDITED and INAPPLICABLE.
"""

import contextlib
import json
import re
import time
from types import SimpleNamespace

import pytest

from copies_support import own, rewrite
from group_shapes import SHAPES, Group
from harness import encode, wait_until
from node_support import PASSWORD, SETTLE, remarks
from sync_support import kill_all
from test_prometheus import RULES, dashboard_queries, promtool
from test_standby_site import two_sites
from web import scrape, value

pytestmark = pytest.mark.redoubt_only

ALERTS = set(re.findall(r"alert: Redoubt(\w+)", RULES.read_text()))
METRICS = set(re.findall(r"\b(?:redis|redoubt)_\w+", RULES.read_text() + str(dashboard_queries())))
# Longer than any rule's `for`.
MINUTES = 20
REPLICATED = ("three", "shards")

# Faults that are not real: (shapes, metrics that a member's real scrape must contain, with a value for each minute).
EDITED = {
    # An old master lasts only behind a partition that spares Prometheus.
    "SplitBrain": (REPLICATED, {"redoubt_master": [1] * MINUTES}),
    # A real gap would fire for an hour. test_backup_gaps.py makes one.
    "BackupGap": (SHAPES, {"redoubt_master": [1] * MINUTES, "redoubt_backup_last_gap_age_seconds": [5] * MINUTES}),
    # The group replicates its users.
    "UsersDiffer": (REPLICATED, {"redoubt_users_digest": [1] * MINUTES}),
    # A single machine is in these states only while it loads or stops.
    "NotReady": (["one"], {"redoubt_ready": [0] * MINUTES}),
    "RouterWithoutMaster": (["one"], {"redoubt_router_master_up": [0] * MINUTES}),
    # Without replicas, only a slow disk under `appendfsync always` delays a commit.
    "SlowCommits": (["one"], {f"redoubt_sync_commit_seconds_{part}": range(MINUTES) for part in ("sum", "count")}),
}

# (shapes, why the alert cannot apply, the alert for the nearest fault of those shapes).
INAPPLICABLE = {
    "ClusterDown": (SHAPES, "Shards fail one by one, and their cluster stays up", "RouterWithoutMaster"),
    "StandbyBehind": (SHAPES, "They have one site. A test of its own has two", None),
    "NoMaster": (["one"], "The machine is the master whenever it runs", "Down"),
    "NoQuorum": (["one"], "The machine has the only vote", "Down"),
    "Failover": (["one"], "No machine can take over", "Down"),
    "Flapping": (["one"], "No machine can take over", "Down"),
    "SingleCopy": (["one"], "One copy is what the operator chose", "BackupStale"),
    "SplitBrain": (["one"], "There is no second machine", None),
    "ReplicaLinkDown": (["one"], "There is no replica", "BackupStale"),
    "ReplicaLagging": (["one"], "There is no replica", "BackupStale"),
    "CopiesDiffer": (["one"], "There is nothing to compare", None),
    "UsersDiffer": (["one"], "There is nothing to compare", None),
    "SettingsDiffer": (["one"], "There is nothing to compare", None),
}


def series(machine, sample):
    name, _, labels = sample.partition("{")
    # Prometheus drops empty labels when it scrapes.
    labels = re.findall(r'\w+="(?:[^"\\]|\\.)+"', labels)
    return name + "{" + ",".join(['job="redoubt"', f'instance="{machine.name}"', *labels]) + "}"


def fired(pattern=".+"):
    """A query for the alerts that have fired at any time."""
    return f'count_over_time(ALERTS{{alertname=~"Redoubt({pattern})",alertstate="firing"}}[1d])'


class Monitor:
    """Judges a group's history, which is a list with one scrape for each minute."""

    def __init__(self, group):
        self.group, self.proven = group, set()

    def scrape(self):
        found = {}
        for machine in self.group.machines:
            found[series(machine, "up")] = int(machine.alive())
            if machine.alive():
                found |= self.scrape_one(machine)
        return found

    def scrape_one(self, machine):
        samples = scrape(machine, login=f":{PASSWORD}").items()
        return {series(machine, key): number for key, number in samples if key.partition("{")[0] in METRICS}

    def check(self, history, expected):
        """At the history's end, each query has its expected number, or no result for `None`. Raises OSError if not."""
        used = RULES.read_text() + " ".join(expected)
        inputs = [
            {"series": key, "values": " ".join(str(minute.get(key, "stale")) for minute in history)}
            for key in set().union(*history)
            if key.partition("{")[0] in used
        ]
        queries = [
            {
                "expr": query,
                "eval_time": f"{len(history) - 1}m",
                "exp_samples": [] if number is None else [{"labels": "{}", "value": number}],
            }
            for query, number in expected.items()
        ]
        test = {"interval": "1m", "input_series": inputs, "promql_expr_test": queries}
        path = self.group.world.dir / "rules-test.yml"
        path.write_text(json.dumps({"rule_files": [str(RULES)], "tests": [test]}))
        done = promtool("test", "rules", path)
        if done.returncode:
            raise OSError(done.stdout + done.stderr)
        return history[-1]

    def wait(self, what, history, expected):
        """Each machine learns of a change in its own time, so this scrapes until `history()` passes the check."""
        return wait_until(lambda: self.check(history(), expected), what, SETTLE, 1)

    def wait_silent(self):
        """Returns a scrape on which no alert fires, however long it lasts."""
        self.group.settle()
        return self.wait("no alert fires", lambda: [self.scrape()] * MINUTES, {fired(): None})

    def expect(self, past, *alerts, silent=(), future=None):
        """The alerts fire if `past` is followed by `future()`, or by a lasting present."""
        future = future or (lambda: [self.scrape()] * MINUTES)
        expected = {f"group({fired(name)})": 1 for name in alerts} | {fired(name): None for name in silent}
        self.wait(f"{alerts} fire", lambda: past + future(), expected)
        self.proven.update(alerts)


@contextlib.contextmanager
def setting(machine, name, wanted):
    before = own(machine, "CONFIG", "GET", name)[1]
    assert own(machine, "CONFIG", "SET", name, wanted) == "OK"
    yield
    assert own(machine, "CONFIG", "SET", name, before) == "OK"


# Each fault gets a healthy group with its history, and repairs the group afterwards.


def edited_values(group, monitor, past):
    healthy, member = past[-1], group.members()[-1]
    for alert, (shapes, edits) in EDITED.items():
        if group.shape not in shapes:
            continue
        future = [dict(healthy) for _ in range(MINUTES)]
        for metric, numbers in edits.items():
            [key] = [key for key in healthy if key.startswith(series(member, metric).removesuffix("}"))]
            for minute, number in zip(future, numbers, strict=True):
                minute[key] = number
        monitor.expect(past, alert, future=lambda: future)


def too_few_copies(group, monitor, past):
    group.run("set", "sync-min-copies", 4)
    monitor.expect(past, "WritesHeld", "SyncBlocked", "GroupNotOk", silent=["NoMaster", "NoQuorum"])
    group.run("set", "sync-min-copies", "auto")


def many_clients(group, monitor, past):
    members = group.members()
    with setting(members[0], "maxclients", 200), contextlib.ExitStack() as clients:
        for _ in range(181):
            client = clients.enter_context(contextlib.closing(members[-1].raw()))
            assert client.command("GET", "nothing") is None
        monitor.expect(past, "ClientsNearLimit")


def stuck_queue(group, monitor, past):
    member = group.members()[-1]
    assert [member.cmd("SADD", "queues", "mail"), member.cmd("LPUSH", "queue:mail", "{}")] == [1, 1]
    monitor.expect(past, "QueueNotDraining")
    assert member.cmd("RPOP", "queue:mail") == "{}"


def little_memory(group, monitor, past):
    """Runs last, because the large write starts AOF rewrites that would disturb other faults."""
    master = group.members()[0]
    assert master.cmd("SETRANGE", "large", 50_000_000, "x")
    used = value(monitor.scrape_one(master), "redis_memory_used_bytes")
    with setting(master, "maxmemory", int(used * 1.02)):
        monitor.expect(past, "MemoryNearLimit")
        assert master.cmd("DEL", "large") == 1


def unsaved_setting(group, monitor, past):
    with setting(group.members()[0], "loglevel", "warning"):
        monitor.expect(past, "ChangesUnsaved")


def unwritable_rdb(group, monitor, past):
    machine = group.members()[-1]
    obstacle = machine.data / "dump.rdb"
    obstacle.unlink(missing_ok=True)
    obstacle.mkdir()
    assert "Background saving" in own(machine, "BGSAVE", "SCHEDULE")
    monitor.expect(past, "PersistenceFailing")
    obstacle.rmdir()
    assert "Background saving" in own(machine, "BGSAVE", "SCHEDULE")


def unwritable_archive(group, monitor, past):
    link = group.world.dir / "mount"
    link.unlink()
    link.touch()
    group.until("the backup is old", lambda now: any(it["code"] == "backup" for it in now["findings"]))
    monitor.expect(past, "BackupStale", "GroupWarning")
    link.unlink()
    link.symlink_to("volume")


def crash_of_the_only_machine(group, monitor, past):
    [machine] = group.machines
    machine.cmd("CONFIG", "SET", "appendfsync", "everysec")
    assert machine.cmd("INCR", "n")
    machine.kill9()
    monitor.expect(past, "Down")
    machine.start()
    group.settle()
    monitor.expect(past, "PossibleDataLoss", "GroupWarning")
    group.run("confirm-loss")


def changes_of_master(group, monitor, past):
    crashed, survivor, _ = group.members()
    crashed.kill9()
    assert survivor.cmd("INCR", "n", timeout=SETTLE)
    monitor.expect(past, "Down", "Failover", "GroupNotOk", silent=["Flapping", "NoMaster", "NoQuorum", "SyncBlocked"])
    crashed.start()
    for _ in range(3):
        past = [*past, monitor.wait_silent()]
        monitor.expect(past, "Failover", silent=["Flapping"])
        group.run("switchover")
    monitor.expect(past, "Flapping")


def stalled_replica(group, monitor, past):
    master, replica, _ = group.members()

    def slow_write_each_minute():
        before = monitor.scrape_one(master)
        with contextlib.closing(master.raw()) as client:
            replica.pause()
            client.send(encode("INCR", "n"))
            time.sleep(0.5)
            replica.resume()
            assert client.read() > 0
        now = monitor.scrape_one(master)
        growth = {key: now[key] - before[key] for key in now if key.startswith("redoubt_sync_commit_seconds")}
        return [now | {key: now[key] + minute * step for key, step in growth.items()} for minute in range(MINUTES)]

    monitor.expect(past, "SlowCommits", future=slow_write_each_minute)
    replica.pause()
    monitor.expect(past, "ReplicaLagging", future=lambda: [monitor.scrape_one(master)] * MINUTES)
    replica.resume()


def different_flag(group, monitor, past):
    replica = group.members()[1]
    usual = replica.args
    replica.stop()
    replica.args = [*usual, "--maxmemory-policy", "allkeys-lru"]
    replica.start()
    group.settle()
    monitor.expect(past, "SettingsDiffer", silent=["UsersDiffer", "Failover"])
    replica.stop()
    replica.args = usual
    replica.start()


def damaged_copy(group, monitor, past):
    master, replica, _ = group.members()
    assert master.cmd("SET", "state", "right") == "OK"
    # This minimum keeps the replica from repairing itself.
    group.run("set", "sync-min-copies", 3)
    rewrite(replica)
    replica.stop()
    [base] = replica.data.glob("appendonlydir/*.base.rdb")
    base.write_bytes(base.read_bytes().replace(b"right", b"wrong"))
    replica.start()
    group.settle()
    assert "DIFFERS" in group.run("verify", code=1)
    monitor.expect(past, "CopiesDiffer")
    assert master.cmd("DEL", "state") == 1
    group.run("verify")
    group.run("set", "sync-min-copies", "auto")


def lost_majority(group, monitor, past):
    # A spare may have a vote.
    lost = group.members()[:2] + group.members(None)
    kill_all(lost)
    group.until("the group is blocked", lambda now: now["state"] == "blocked" and "accept-loss" in remarks(now))
    alerts = ["NoMaster", "NoQuorum", "SyncBlocked", "NotReady", "ReplicaLinkDown", "RouterWithoutMaster"]
    monitor.expect(past, *alerts, silent=["PossibleDataLoss"])
    group.run("accept-loss", "--yes")
    monitor.expect(past, "PossibleDataLoss", "SingleCopy", "GroupWarning")
    for machine in lost:
        machine.wipe()
        machine.start()
    group.settle()
    group.run("confirm-loss")


COMMON = [
    edited_values, too_few_copies, many_clients, stuck_queue, unsaved_setting, unwritable_rdb, unwritable_archive,
]
OF_REPLICAS = [changes_of_master, stalled_replica, different_flag, damaged_copy, lost_majority]


@pytest.mark.full
@pytest.mark.parametrize("shape", SHAPES)
def test_each_alert_fires_for_its_fault_and_ends_with_it(world, shape):
    (world.dir / "volume").mkdir()
    (world.dir / "mount").symlink_to("volume")
    args = ["--backup-to", world.dir / "mount/archive", "--rdbchecksum", "no"]
    group = Group(world, shape, *args, spares=int(shape == "shards")).start()
    monitor = Monitor(group)
    for fault in [*COMMON, *(OF_REPLICAS if shape in REPLICATED else [crash_of_the_only_machine]), little_memory]:
        healthy = monitor.wait_silent()
        print(fault.__name__)
        fault(group, monitor, [healthy] * MINUTES)
    monitor.wait_silent()
    covers = {alert: cover for alert, (shapes, _, cover) in INAPPLICABLE.items() if shape in shapes}
    assert monitor.proven == ALERTS - covers.keys()
    assert monitor.proven >= set(covers.values()) - {None}


def check_dashboard(monitor, masters, replicas):
    panels = {"Masters": masters, "Replicas": replicas, "Down or not ready": 0, "Masters holding writes": 0}
    monitor.check([monitor.wait_silent()], {dashboard_queries()[title]: number for title, number in panels.items()})


@pytest.mark.parametrize("shape, spares, replicas", [("one", 0, 0), ("three", 1, 3), ("shards", 2, 2)])
def test_a_healthy_group_raises_no_alert(world, shape, spares, replicas):
    group = Group(world, shape, "--backup-to", world.dir / "archive", spares=spares).start()
    assert group.machines[-1].cmd("INCR", "n") == 1
    check_dashboard(Monitor(group), 1, replicas)


@pytest.mark.full
def test_a_standby_raises_an_alert_only_while_it_is_down(world):
    east, (standby,) = two_sites(world, standbys=1)
    monitor = Monitor(SimpleNamespace(world=world, machines=[*east, standby], settle=lambda: None))
    healthy = monitor.wait_silent()
    standby.kill9()
    monitor.expect([healthy] * MINUTES, "StandbyBehind", silent=["GroupNotOk", "GroupWarning"])


@pytest.mark.full
def test_resizing_leaves_no_alert(world):
    group = Group(world, "shards", "--backup-to", world.dir / "archive", spares=3).start()
    monitor = Monitor(group)
    history = [monitor.wait_silent()] * MINUTES
    for shards in 2, 1:
        group.run("shards", shards, "--yes")
        check_dashboard(monitor, shards, 2 * shards)
        history += [monitor.wait_silent()] * MINUTES
    monitor.check(history, {fired(): None})


@pytest.mark.full
def test_a_group_that_follows_a_source_only_warns_of_that(world):
    source = world.server("redoubt", f"requirepass {PASSWORD}", password=PASSWORD)
    group = Group(world, "three", "--from", f"{source.ip}:{source.port}")
    for machine in group.machines:
        machine.start()
    group.until("the machines follow", lambda now: "Every machine has the data" in remarks(now))
    monitor = Monitor(group)
    monitor.expect([], "GroupWarning", silent=ALERTS - {"GroupWarning"})
    group.run("cutover", "--yes")
    monitor.wait_silent()
