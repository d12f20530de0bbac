"""Faults that operators of a cluster meet: moved and copied nodes, sick masters, interrupted migrations, bad links."""

import resource
import shutil
import signal
import socket
import subprocess

import pytest

from harness import MODE, PATIENCE, PRODUCT, encode, free_port, redoubt_binary, text, wait_until
from test_carried import Switch
from test_cluster import address, build, member, members, node_id, state, view, wait_whole
from test_cluster_restarts import NO_TIMEOUT, SLOT, open_slot
from test_slot_moves import wait_over
from test_tls import certs, tls_lines  # noqa: F401

pytestmark = pytest.mark.redoubt_only


def three_masters_and_a_replica(world, *lines, kinds=(PRODUCT,) * 4):
    """The first master has the key b and the replica."""
    nodes = members(world, *kinds, lines=["repl-diskless-sync-delay 0", *lines])
    build(nodes[:3], nodes[3:])
    nodes[0].cmd("SET", "b", "kept")
    wait_until(lambda: nodes[3].cmd("DBSIZE") == 1, "the replica has the key")
    return nodes


def wait_serves(node):
    wait_until(lambda: node.raw().command("GET", "b") == b"kept", f"{node.name} serves the key")


def bus_port(node):
    return int(node.cmd("CONFIG", "GET", "cluster-port")[1])


def fix(node):
    words = [redoubt_binary(), "cli", "--cluster", "fix", address(node), "--cluster-yes"]
    return subprocess.run(words, input="yes\n" * 3, capture_output=True, text=True, timeout=4 * PATIENCE)


@pytest.mark.full
@pytest.mark.parametrize("side", ["source", "target"])
def test_a_master_that_came_back_empty_takes_no_part_in_a_migration(world, side):
    empty, other, _, replica = nodes = three_masters_and_a_replica(world, NO_TIMEOUT, "cluster-replica-no-failover yes")
    other.cmd("SET", "c", "kept")
    empty.restart()
    empty.wait_log("This master came back empty")
    wait_whole(nodes)
    target, key = (other, "b") if side == "source" else (empty, "c")
    slot = other.cmd("CLUSTER", "KEYSLOT", key)
    name = target.cmd("CLUSTER", "MIGRATION", "IMPORT", slot, slot)
    assert f"the {side} node does not accept writes" in wait_over(target, name, "failed")["last_error"]
    replica.cmd("CLUSTER", "FAILOVER", "FORCE")
    wait_serves(replica)
    assert other.cmd("GET", "c") == "kept"


def test_two_masters_swap_their_addresses(world):
    first, second, _ = nodes = members(world, *[PRODUCT] * 3)
    build(nodes, [])
    for node in nodes:
        node.cmd("CLUSTER", "SAVECONFIG")
        node.kill9()
    files = [node.dir / "nodes.conf" for node in (first, second)]
    for path, content in zip(files, [path.read_text() for path in reversed(files)], strict=True):
        path.write_text(content)
    for node in nodes:
        node.start()
    wait_whole(nodes)
    assert text(first.raw().command("GET", "b")) == f"MOVED {SLOT} {address(second)}"


def test_nodes_that_all_moved_find_each_other_by_name(world):
    nodes = members(world, PRODUCT, PRODUCT, lines=["cluster-announce-hostname localhost"])
    build(nodes, [])
    for node in nodes:
        node.cmd("CLUSTER", "SAVECONFIG")
        node.kill9()
        path = node.dir / "nodes.conf"
        path.write_text(path.read_text().replace("127.0.0.1", "127.0.0.9"))
    for node in nodes:
        node.start()
    wait_whole(nodes)
    wait_until(lambda: all("127.0.0.9" not in node.cmd("CLUSTER", "NODES") for node in nodes), "the old IP is gone")


def test_fix_leaves_the_slots_of_a_master_whose_address_was_reused(world):
    lost, other, _ = nodes = members(world, *[PRODUCT] * 3)
    build(nodes, [])
    lost.kill9()
    (lost.dir / "nodes.conf").unlink()
    lost.start()
    wait_until(lambda: "fail,noaddr" in other.cmd("CLUSTER", "NODES"), "the old master has failed")
    assert text(other.raw().command("GET", "b")).startswith("CLUSTERDOWN")
    result = fix(other)
    assert result.returncode == 1 and "1 unreachable masters" in result.stdout, result
    assert len(view(lost)) == 1


@pytest.mark.full
def test_a_copied_directory_is_reported_and_does_not_serve(world):
    original, other, _ = nodes = members(world, *[PRODUCT] * 3, lines=[NO_TIMEOUT])
    build(nodes, [])
    original.cmd("CLUSTER", "SAVECONFIG")
    copy = member(world, PRODUCT, start=False)
    shutil.copy(original.dir / "nodes.conf", copy.dir)
    copy.start()
    copy.wait_log("another live process with this node's id")
    assert state(copy)["cluster_state"] == "fail"
    assert text(other.raw().command("GET", "b")) == f"MOVED {SLOT} {address(original)}"


def test_a_tls_mismatch_is_logged_on_both_sides_without_a_flood(world, certs):  # noqa: F811
    plain = member(world, PRODUCT, NO_TIMEOUT)
    secure = member(world, PRODUCT, *tls_lines(certs, free_port(), "tls-cluster yes"))
    plain.cmd("CLUSTER", "MEET", secure.ip, secure.port, bus_port(secure))
    plain.wait_log("Cannot reach node .*check tls-cluster")
    wait_until(lambda: int(state(plain)["cluster_stats_messages_sent"]) >= 7, "it has tried again")
    assert plain.log().count("Cannot reach node") == 1
    assert secure.log().count("TLS connection from 127.0.0.1 failed") == 1


@pytest.mark.parametrize("fault", ["script", pytest.param("disk", marks=pytest.mark.full)])
def test_a_master_that_cannot_serve_is_replaced(world, fault):
    master, _, _, replica = three_masters_and_a_replica(world, "appendonly yes")
    link = master.raw()
    if fault == "script":
        link.send(encode("EVAL", "redis.call('set', KEYS[1], 1) while true do end", 1, "{b}x"))
    else:
        resource.prlimit(master.pid, resource.RLIMIT_FSIZE, (100_000, 100_000))
        link.send(encode("SET", "{b}x", "x" * 200_000))
    master.wait_log("unable to serve for cluster-node-timeout")
    wait_serves(replica)
    master.kill9()


@pytest.mark.full
def test_a_write_queued_after_a_slow_script_is_not_lost(world):
    master, _, _, replica = three_masters_and_a_replica(world)
    link = master.raw()
    script = "redis.call('set', KEYS[1], 1) local t = os.clock() while os.clock() - t < 5 do end return 'done'"
    link.socket.settimeout(4 * PATIENCE)
    link.send(encode("EVAL", script, 1, "{b}x") + encode("SET", "{b}later", 1))
    if not link.socket.recv(1, socket.MSG_PEEK):
        wait_serves(replica)
        assert replica.cmd("KEYS", "*later") == [], "nothing ran after the script that got no reply"
        return
    link.read()
    reply = text(link.read())
    if reply == "OK":
        wait_until(lambda: replica.cmd("KEYS", "*later"), "the acknowledged write has survived")
    else:
        assert reply.startswith(("MOVED", "CLUSTERDOWN")), reply


@pytest.mark.parametrize("how", [pytest.param(signal.SIGTERM, marks=pytest.mark.full), signal.SIGKILL])
def test_a_half_migrated_slot_survives_a_failover_and_fix_closes_it(world, how):
    source, target, third, replica = three_masters_and_a_replica(world)
    source.cmd("SET", "{b}moved", 1)
    open_slot(source, target)
    link = source.raw()
    assert link.command("MIGRATE", target.ip, target.port, "{b}moved", 0, 10_000) == b"OK"
    offset = source.offset()
    wait_until(lambda: replica.offset() >= offset, "the replica has caught up")
    source.stop(how)
    wait_serves(replica)
    assert text(replica.raw().command("GET", "{b}moved")) == f"ASK {SLOT} {address(target)}"
    wait_until(lambda: f"[{SLOT}-<-{node_id(replica)}]" in view(target)[target.port]["slots"], "the target follows")
    wait_until(lambda: view(third)[replica.port]["slots"], "all know the new master")
    result = fix(third)
    assert result.returncode == 0, result
    assert replica.cmd("MGET", "b", "{b}moved") == ["kept", "1"]
    assert "[" not in replica.cmd("CLUSTER", "NODES") + target.cmd("CLUSTER", "NODES")


@pytest.mark.parametrize("link", ["bus", "migrate", "replication", "sentinel"])
def test_links_leave_from_the_source_address(world, link):
    source = "bind-source-addr 127.0.0.7"
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(PATIENCE)
        ip, port = listener.getsockname()
        if link == "bus":
            member(world, PRODUCT, source).cmd("CLUSTER", "MEET", ip, port, port)
        elif link == "migrate":
            client = world.server(PRODUCT, source).raw()
            client.send(encode("SET", "b", 1) + encode("MIGRATE", ip, port, "b", 0, 10_000))
        elif link == "replication":
            world.server(PRODUCT, source, f"replicaof {ip} {port}")
        else:
            world.sentinel(PRODUCT, source, f"sentinel monitor mymaster {ip} {port} 1")
        connection, peer = listener.accept()
        connection.close()
        assert peer[0] == "127.0.0.7"


def test_forwarded_commands_leave_from_the_source_address(world):
    switch = Switch(world)
    switch.old.cmd("CONFIG", "SET", "bind-source-addr", "127.0.0.7")
    switch.new.cmd("CONFIG", "SET", "slowlog-log-slower-than", 0)
    client = switch.client()
    switch.carry((client, "SET forwarded 1"))
    assert client.read() == b"OK"
    peers = [entry[4] for entry in switch.new.cmd("SLOWLOG", "GET", -1) if "forwarded" in entry[3]]
    assert [peer.split(":")[0] for peer in peers] == ["127.0.0.7"]


def test_a_slot_import_uses_the_source_address_and_the_announced_port(world):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(PATIENCE)
        port = listener.getsockname()[1]
        source = member(world, PRODUCT, NO_TIMEOUT, f"cluster-announce-port {port}")
        target = member(world, PRODUCT, NO_TIMEOUT, "bind-source-addr 127.0.0.7", "cluster-announce-ip 127.0.0.1")
        build([source, target], [])
        target.cmd("CLUSTER", "MIGRATION", "IMPORT", 0, 0)
        connection, peer = listener.accept()
        connection.close()
        assert peer[0] == "127.0.0.7"


@pytest.mark.full
@pytest.mark.parametrize("role", ["master", "voters", "replica"])
def test_a_silent_master_is_replaced_in_a_mixed_cluster(world, role):
    kinds = ["redis" if role == one else PRODUCT for one in ("master", "voters", "voters", "replica")]
    master, _, _, replica = nodes = three_masters_and_a_replica(world, kinds=kinds)
    master.pause()
    wait_serves(replica)
    master.kill9()
    # The other program reads its nodes.conf.
    master.kind = PRODUCT if role == "master" else "redis"
    master.config_path.write_text(master.config_text().replace(f"replication-mode {MODE}\n", ""))
    master.start()
    master.wait_replica_of(replica)
    wait_whole(nodes)
