"""`group-settings yes` with real peers, and the reports on users and settings that differ or are not saved."""

import contextlib
import stat

import pytest
import redis

from backup_support import Archive
from harness import PRODUCT, same_data, wait_until
from router_support import Router
from sync_support import kill_all, others, redoubt, start_all, sync_group, wait_healthy
from test_cluster import address, build, members
from web import scrape, value, with_http

pytestmark = pytest.mark.redoubt_only
ON = "group-settings yes"
SHOP = ("ACL", "SETUSER", "shop", "on", ">shop-secret", "~*", "+@all")


def login(node, *words):
    """OK, or the error's code."""
    connection = node.raw()
    reply = connection.command("AUTH", *words)
    connection.close()
    return "OK" if reply == b"OK" else str(reply).split()[0]


def get(node, directive):
    return node.cmd("CONFIG", "GET", directive)[1]


def wait_current(node):
    """INFO shows the link as up while the master's settings are still being saved."""
    node.wait_link_up()
    wait_until(lambda: node.info("replication").get("group_settings", "current") == "current", "it has the settings")


def follower(world, master, *lines, kind=PRODUCT, **options):
    node = world.server(kind, f"replicaof {master.ip} {master.port}", *lines, **options)
    wait_current(node)
    return node


def doctor(node):
    return " ".join(redoubt("doctor", address(node)).stdout.split())


def test_changes_through_any_machine_survive_a_failover_and_a_power_cut(world):
    group = sync_group(world, 3, ON, "user old on >old-secret ~* +@all")
    first, second, away = group.data
    router = Router(world, "--sentinel", address(group.sentinels[0]))
    away.kill9()
    assert router.cmd(*SHOP) == "OK"
    assert second.cmd("CONFIG", "SET", "maxmemory", "100mb", "loglevel", "verbose") == "OK"
    assert second.cmd("ACL", "DELUSER", "old", "nobody") == 1
    assert [get(node, "loglevel") for node in (first, second)] == ["notice", "verbose"]

    def check(nodes):
        for node in nodes:
            assert login(node, "old", "old-secret") == "WRONGPASS"
            assert login(node, "shop", "shop-secret") == "OK"
            assert get(node, "maxmemory") == str(100 << 20)

    check([first, second])
    first.kill9()
    away.start()
    # The sentinel that gives it a new master also closes its connections.
    with contextlib.suppress(ConnectionResetError):
        assert login(away, "old", "old-secret") != "OK"
    wait_healthy(group)
    check([second, away, router])
    kill_all([second, away])
    start_all(group.data)
    wait_healthy(group)
    check(group.data)
    for node in group.data:
        file = node.dir / f"redoubt-settings-{node.port}"
        assert stat.S_IMODE(file.stat().st_mode) == 0o600
        assert "shop-secret" not in file.read_text() + node.log()


def test_a_password_is_rotated_through_a_replica(world):
    auth = ON, "requirepass old", "masterauth old"
    master = world.server(PRODUCT, *auth, password="old")
    replica = follower(world, master, *auth, password="old")
    assert replica.cmd("CONFIG", "SET", "requirepass", "new", "masterauth", "new") == "OK"
    master.password = replica.password = "new"
    assert [login(node, "old") for node in (master, replica)] == ["WRONGPASS"] * 2
    assert [get(node, "masterauth") for node in (master, replica)] == ["old", "new"]
    master.restart()
    assert login(master, "old") == "WRONGPASS"


def test_a_replica_returns_the_masters_errors_and_undoes_its_own_part(world):
    users = ON, "user copy on >pw +psync +replconf +ping", "masteruser copy", "masterauth pw"
    master = world.server(PRODUCT, *users)
    replica = follower(world, master, *users)
    with pytest.raises(redis.ResponseError, match="Nothing was changed: this replica's `masteruser`"):
        replica.cmd("CONFIG", "SET", "timeout", 9, "loglevel", "debug")
    assert (get(master, "timeout"), get(replica, "loglevel")) == ("0", "notice")
    master.cmd("ACL", "SETUSER", "copy", "+acl|setuser")
    with pytest.raises(redis.ResponseError, match="modifier '\\+nothing'"):
        replica.cmd("ACL", "SETUSER", "x", "+nothing")
    with pytest.raises(redis.ResponseError, match="READONLY|replica cannot"):
        replica.client().pipeline().config_set("timeout", 9).execute()
    assert master.client().pipeline().config_set("timeout", 9).set("k", 1).execute() == [True, True]
    wait_until(lambda: get(replica, "timeout") == "9", "the transaction arrives")


def test_a_change_during_a_full_sync_and_a_chain(world):
    master = world.server(PRODUCT, ON, "repl-diskless-sync-delay 1000")
    replica = world.server(PRODUCT, ON, f"replicaof 127.0.0.1 {master.port}", "user own on nopass")
    wait_until(lambda: "wait_bgsave" in master.cmd("INFO", "replication"), "the handshake is over")
    master.cmd(*SHOP)
    master.cmd("CONFIG", "SET", "repl-diskless-sync-delay", 0)
    wait_current(replica)
    last = follower(world, replica, ON)
    assert last.cmd("ACL", "USERS") == ["default", "shop"]
    assert last.cmd("ACL", "DELUSER", "shop") == 1
    assert [node.cmd("ACL", "USERS") for node in (master, replica, last)] == [["default"]] * 3
    assert stat.S_IMODE((replica.dir / "dump.rdb").stat().st_mode) == 0o600


@pytest.mark.parametrize("kind", ["redis", PRODUCT])
def test_other_servers_ignore_the_settings(world, kind):
    master = world.server(PRODUCT, ON)
    master.cmd(*SHOP)
    other = follower(world, master, kind=kind)
    master.client().pipeline().set("a", 1).config_set("timeout", 77).set("b", 2).execute()
    master.cmd("ACL", "SETUSER", "second")
    same_data(master, other)
    wait_until(lambda: other.offset() == master.offset(), "the offsets agree")
    assert (other.cmd("ACL", "USERS"), get(other, "timeout")) == (["default"], "0")
    assert f"`group-settings yes`, but not {address(other)}" in doctor(master)

    other.cmd("REPLICAOF", "NO", "ONE")
    master.cmd("REPLICAOF", other.ip, other.port)
    wait_current(master)
    assert login(master, "shop", "shop-secret") == "OK"
    with pytest.raises(redis.ResponseError, match="does not have `group-settings yes`"):
        master.cmd("ACL", "DELUSER", "shop")


def test_no_backup_restores_a_user(world):
    master = world.server(PRODUCT, ON)
    master.cmd(*SHOP)
    replica = follower(world, master, ON)
    archive = Archive(world)
    archive.follow(master)
    master.cmd("CONFIG", "SET", "timeout", 77)
    master.cmd("SET", "key", "kept")
    archive.wait_current()
    target = world.server(PRODUCT, ON)
    archive.restore(target)
    assert (target.cmd("GET", "key"), target.cmd("ACL", "USERS"), get(target, "timeout")) == ("kept", ["default"], "0")

    target.kill9()
    assert b"redoubt-settings" in (replica.dir / "dump.rdb").read_bytes()
    (target.dir / "dump.rdb").write_bytes((replica.dir / "dump.rdb").read_bytes())
    assert target.start().cmd("ACL", "USERS") == ["default"]


def test_a_damaged_file_stops_the_start(world):
    node = world.server(PRODUCT, ON)
    node.cmd(*SHOP)
    node.kill9()
    file = node.dir / f"redoubt-settings-{node.port}"
    file.write_bytes(file.read_bytes()[:-5])
    assert node.start(wait=False).process.wait(30) == 1
    assert "damaged or truncated" in node.log()


def test_doctor_and_metrics_report_drift(world):
    master, replica = with_http(world).pair()

    def metrics(name):
        return [value(scrape(node), f"redoubt_{name}") for node in (master, replica)]

    assert "differ" not in doctor(master) and len(set(metrics("users_digest"))) == 1
    master.cmd(*SHOP)
    replica.cmd("CONFIG", "SET", "maxmemory", "1gb")
    said = doctor(master)
    assert f"ACL users differ between {address(master)} and {address(replica)}: shop." in said
    assert "maxmemory ('0' and '1073741824')" in said
    assert f"{address(master)} would undo changes to ACL users. Run CONFIG REWRITE" in said
    assert len(set(metrics("users_digest"))) == len(set(metrics("settings_digest"))) == 2
    assert (metrics("users_unsaved"), metrics("settings_unsaved")) == ([1, 0], [0, 1])

    replica.cmd(*SHOP)
    master.cmd("CONFIG", "SET", "maxmemory", "1gb")
    for node in master, replica:
        node.cmd("CONFIG", "REWRITE")
    said = doctor(master)
    assert "differ" not in said and "undo" not in said
    assert len(set(metrics("users_digest"))) == len(set(metrics("settings_digest"))) == 1


def test_doctor_compares_the_shards_of_a_cluster(world):
    nodes = members(world, *[PRODUCT] * 3)
    build(nodes, [])
    for node in others(nodes, nodes[2]):
        node.cmd(*SHOP)
    said = doctor(nodes[0])
    assert "ACL users differ" in said and "on every node." in said
