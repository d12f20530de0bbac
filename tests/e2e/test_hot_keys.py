"""HOTKEYS beside Redis 8.8, COMMANDLOG beside Valkey 9.1, and both through port 6379."""

import pytest

from group_shapes import Group
from harness import NEWER, PRODUCT, RespError, text, wait_until

pytestmark = pytest.mark.redoubt_only
needs_newer = pytest.mark.skipif(not NEWER, reason="they come from conda-forge: install micromamba")
START = ["HOTKEYS", "START", "METRICS", 2, "CPU", "NET"]


def pairs(reply):
    return reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))


def report(connection):
    [fields] = text(connection.command("HOTKEYS", "GET"))
    return pairs(fields)


def both(world, peer, *lines):
    return [world.server(kind, *lines) for kind in (PRODUCT, peer)]


@needs_newer
@pytest.mark.parametrize("is_cluster", [False, True])
def test_hotkeys_refuses_what_redis_refuses(world, is_cluster):
    nodes = both(world, "redis-8.8", *["cluster-enabled yes"] * is_cluster)
    for node in nodes * is_cluster:
        node.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 100)
    ours, theirs = (node.raw() for node in nodes)
    options = [
        "", "METRICS", "METRICS 0", "METRICS 3 CPU NET CPU", "METRICS 2 CPU", "METRICS 1 DISK", "METRICS 2 CPU CPU",
        "METRICS x CPU", "COUNT 3 METRICS 1 CPU", "METRICS 2 CPU DISK",
    ]
    options += [f"METRICS 1 NET {rest}" for rest in [
        "COUNT 0", "COUNT 65", "COUNT 64", "COUNT", "COUNT x", "DURATION 0", "DURATION 1000001", "SAMPLE 0", "SAMPLE 3",
        "WHAT 1", "SLOTS 0", "SLOTS 2 1", "SLOTS 1 16384", "SLOTS 1 101", "SLOTS 2 5 5", "SLOTS 1 5 SLOTS 1 6",
        "SLOTS 2 5 6 COUNT 1",
    ]]
    lines = ["GET", "STOP", "RESET", "GET x", "WHAT"]
    for option in options:
        lines += [f"START {option}", f"START {option}", "RESET", "STOP", "STOP", "RESET", "GET"]
    for line in lines:
        assert ours.command("HOTKEYS", *line.split()) == theirs.command("HOTKEYS", *line.split()), line


@needs_newer
@pytest.mark.parametrize("proto", [2, 3])
@pytest.mark.parametrize(
    "options", ["METRICS 2 CPU NET COUNT 3", "METRICS 1 CPU", "METRICS 1 NET SAMPLE 2 SLOTS 2 15495 15496"]
)
def test_hotkeys_reports_as_redis_does(world, proto, options):
    reports = []
    for node in both(world, "redis-8.8", *["cluster-enabled yes"] * ("SLOTS" in options)):
        if "SLOTS" in options:
            node.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            wait_until(lambda node=node: "state:ok" in node.cmd("CLUSTER", "INFO"), "the cluster is up")
        connection = node.raw(proto=proto)
        assert connection.command("HOTKEYS", "START", *options.split()) == b"OK"
        for key, count in ("a", 300), ("b", 30), ("c", 3), ("d", 1):
            for _ in range(count):
                connection.command("SET", key, "v" * 1000)
                connection.command("GET", key)
        connection.command("HOTKEYS", "STOP")
        reports.append(report(connection))
    ours, theirs = reports
    assert list(ours) == list(theirs)
    for field in "tracking-active", "sample-ratio", "selected-slots":
        assert ours[field] == theirs[field]
    if "COUNT" in options:
        assert ours["by-net-bytes"] == theirs["by-net-bytes"] and len(ours["by-cpu-time-us"]) == 6
    if "SLOTS" in options:
        assert ours["by-net-bytes"][::2] == theirs["by-net-bytes"][::2] == ["a"]


@needs_newer
def test_commandlog_keeps_what_valkey_keeps(world):
    limits = ["commandlog-request-larger-than 1024", "commandlog-reply-larger-than 2000"]
    limits += ["commandlog-large-reply-max-len 3", "slowlog-log-slower-than -1"]
    results = []
    for node in both(world, "valkey-9.1", *limits):
        connection = node.raw()
        connection.command("CLIENT", "SETNAME", "shop")
        for size in 10, 990, 1500, 3000:
            connection.command("SET", f"key{size}", "v" * size)
            connection.command("GET", f"key{size}")
        connection.command("RPUSH", "list", *range(400))
        for _ in range(3):
            connection.command("LRANGE", "list", 0, -1)
        connection.command("AUTH", "p" * 2000)
        seen = []
        for line in [
            "LEN large-request", "GET -1 LARGE-REQUEST", "GET 2 large-reply", "LEN large-reply", "GET 0 large-reply",
            "GET 5 slow", "RESET large-reply", "LEN large-reply", "LEN large-request", "GET -2 slow", "GET x slow",
            "GET 1 what", "LEN what", "RESET what", "GET 1", "LEN",
        ]:
            reply = connection.command("COMMANDLOG", *line.split())
            seen.append((line, [[it[0], it[2], it[3], it[5]] for it in reply] if isinstance(reply, list) else reply))
        seen.append(connection.command("CONFIG", "GET", "commandlog-request-larger-than"))
        results.append(seen)
    assert results[0] == results[1]


@pytest.mark.parametrize("shape", ["three", pytest.param("shards", marks=pytest.mark.full)])
def test_port_6379_reports_like_one_server(world, shape):
    group = Group(world, shape, *["--spread", 0] * (shape == "shards"), shards=2).start()
    entrance = group.members()[1]
    admin, whole = entrance.raw(), entrance.raw()
    whole.command("SELECT", 3)
    assert admin.command("HOTKEYS", "GET") is None
    assert "non-cluster mode" in admin.command(*START, "SLOTS", 1, 5)
    assert admin.command(*START, "COUNT", 3) == b"OK" and isinstance(admin.command(*START), RespError)
    assert admin.command("CONFIG", "SET", "commandlog-request-larger-than", 1000) == b"OK"
    # With shards, a and b are on different ones.
    for connection, key, size in (admin, "a", 4000), (admin, "b", 3000), (whole, "w", 2000), (admin, "c", 1):
        assert connection.command("SET", key, "v" * size) == b"OK"
    assert [admin.command("HOTKEYS", "STOP") for _ in range(2)] == [b"OK", None]
    found = report(admin)
    assert found["by-net-bytes"][::2] == ["a", "b", "w"] and "count" not in found
    assert (found["tracking-active"], found["selected-slots"]) == (0, [[0, 16383]])
    assert 9000 < found["total-net-bytes"] < 9500
    assert admin.command("HOTKEYS", "RESET") == b"OK" and admin.command("HOTKEYS", "GET") is None

    assert admin.command("COMMANDLOG", "LEN", "large-request") == 3
    entries = admin.command("COMMANDLOG", "GET", -1, "large-request")
    assert sorted(entry[2] // 1000 for entry in entries) == [2, 3, 4]
    assert len(admin.command("COMMANDLOG", "GET", 2, "large-request")) == 2
    assert admin.command("COMMANDLOG", "RESET", "large-request") == b"OK"
    assert admin.command("COMMANDLOG", "LEN", "large-request") == 0
