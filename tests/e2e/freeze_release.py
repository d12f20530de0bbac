"""Writes the fixtures of a release: `python tests/e2e/freeze_release.py BINARY NAME`, with the tests' Python.

They go to tests/fixtures/NAME.tar.xz and tests/cards/NAME. An archive that exists is never written again. Run it on the
release's tree, whose chart it copies. Everything runs in a new network namespace, so it needs root or unprivileged
user namespaces.
"""

import json
import os
import random
import shutil
import sys

from backup_support import Archive, moment
from files import rewrite
from harness import ROOT, Raw, World, library, wait_until
from machine import unshare
from network import sh
from node_support import PASSWORD as GROUP_PASSWORD, SETTLE, Machine, master_of
from stored import (
    PACKED, PLACEHOLDER, Node, cluster_state, contents, machines_at, machines_from, own_archive, pairs, replace_path,
    sentinel_state, shard_layout, shards_at,
)
from sync_support import SYNC, others, replication, wait_in_sync as wait_members
from test_cluster import build, key_slot, node_id, wait_whole
from test_node_from import wait_note
from test_node_move_days import wait_finding, write
from test_up import Up

YEAR_2200 = 7_258_118_400_000
CENTURY = 100 * 365 * 86_400
PASSWORD = "fixture-password"
# From the range reserved for documentation: no machine that opens the fixture has this address.
FORMER_ADDRESS = "192.0.2.10"


class Scene:
    """Starts the nodes of one fixture and records how."""

    def __init__(self, world, first_port):
        self.world, self.first_port, self.launches = world, first_port, []
        self.cards = {}

    def record_card(self, name, machine):
        card = wait_until(lambda: machine.at(machine.sentinel_port, "SENTINEL", "GROUP", '"Status"'), "it answers")
        assert "me" in json.loads(card)
        self.cards[f"{name}.card.json"] = card.replace(str(self.world.dir / "data"), PLACEHOLDER)
        self.cards[f"{name}.machine.json"] = (machine.data / "redoubt-machine").read_text()

    @property
    def next_port(self):
        return self.first_port + len(self.launches)

    def _node(self, name, args, directory=None, variables=None, password=None):
        self.launches.append(dict(
            name=name, port=self.next_port, directory=directory or name, args=args, variables=variables or {},
            password=password,
        ))
        return Node(self.world, **self.launches[-1])

    def with_options(self, name, options=""):
        common = f"server --port {self.next_port} --bind 127.0.0.1 --repl-diskless-sync-delay 0"
        return self._node(name, f"{common} {options}".split()).start()

    def with_file(self, name, *lines, role="server", password=None):
        file = "redis.conf" if role == "server" else "sentinel.conf"
        node = self._node(name, [role, file], password=password)
        (node.dir / file).write_text("\n".join([f"port {node.port}", "bind 127.0.0.1", *lines, ""]))
        return node.start()

    def container(self, name, **variables):
        common = dict(REDOUBT_PORT=str(self.next_port), REDOUBT_BIND="127.0.0.1", ALLOW_EMPTY_PASSWORD="yes")
        return self._node(name, ["container"], "volume", common | variables).start()

    def sentinels(self, master, count, *lines):
        monitor = f"sentinel monitor mymaster 127.0.0.1 {master.port} {count // 2 + 1}"
        return [self.with_file(f"sentinel-{n}", monitor, *lines, role="sentinel") for n in range(count)]


def fill(node, prefix="", field_ttls=True):
    """Every type in its small and large encoding, TTLs, consumer groups, a library, and a second database."""
    client = node.client()
    client.mset({f"{prefix}text": "grüße", f"{prefix}int": -12345, f"{prefix}empty": "", f"{prefix}lzf": "ab" * 500})
    client.set(f"{prefix}binary", random.Random(1).randbytes(300), pxat=YEAR_2200)
    client.pfadd(f"{prefix}hll", *range(20))
    for size, members in ("small", ["a", "b", "7"]), ("large", ["x" * 70, *map(str, range(130))]):
        client.rpush(f"{prefix}list:{size}", *members)
        client.sadd(f"{prefix}set:{size}", *members)
        client.zadd(f"{prefix}zset:{size}", {member: at / 3 for at, member in enumerate(members)} | {"top": "inf"})
        client.hset(f"{prefix}hash:{size}", mapping={member: at for at, member in enumerate(members)})
        if field_ttls:
            client.hpexpireat(f"{prefix}hash:{size}", YEAR_2200, "7")
    client.sadd(f"{prefix}intset", 1, 2, 1 << 40)
    stream = f"{prefix}stream"
    for number in range(1, 6):
        client.xadd(stream, {"n": number}, id=f"{number}-1")
    client.xdel(stream, "4-1")
    client.xgroup_create(stream, "group", "0")
    client.xreadgroup("group", "consumer", {stream: ">"}, count=2)
    client.function_load(library(f"{prefix}library", f"{prefix}function"))
    node.client(db=3).pipeline().incr("counter").publish("channel", "message").incr("counter").execute()


def wait_in_sync(master, replica):
    replica.wait_replica_of(master)
    wait_until(lambda: contents(replica) == contents(master), "the replica has everything")


def wait_voting(scene):
    files = list(scene.world.dir.rglob("sentinel.conf"))
    wait_until(lambda: not any("Started without state" in file.read_text() for file in files), "the sentinels vote")


def switch_over_and_stop(scene, old, new, sentinels):
    """The new master ends with a write that the old one lacks, so starting in the configured roles would lose it."""
    fill(old)
    wait_in_sync(old, new)
    if len(sentinels) > 1:
        wait_voting(scene)
    wait_until(lambda: all(sentinel_state(sentinel)["replicas"] for sentinel in sentinels), "the replica is known")
    for sentinel in sentinels:
        sentinel.cmd("SENTINEL", "SET", "mymaster", "down-after-milliseconds", 45_000, "parallel-syncs", 2)
    wait_until(lambda: sentinels[0].cmd("SENTINEL", "FAILOVER", "mymaster"), "the switchover begins")
    for sentinel in sentinels:
        sentinel.wait_log(r"\+switch-master")
    wait_in_sync(new, old)
    facts = {"sentinels": [sentinel_state(sentinel) for sentinel in sentinels], "older": contents(old)}
    assert old.stop() == 0
    new.cmd("SET", "after the switchover", 1)
    facts["contents"] = contents(new)
    for node in *sentinels, new:
        assert node.stop() == 0
    return facts


def rdb(scene, field_ttls):
    node = scene.with_options("node")
    fill(node, field_ttls=field_ttls)
    node.cmd("SETRANGE", "huge", 1 << 20, "end")
    node.cmd("SAVE")
    return {"contents": contents(node)}


def aof(scene, options, end):
    """A base and an incremental file, and the RDB of a replica that stopped before both were written."""
    master = scene.with_options("master", f"--appendonly yes {options}")
    replica = scene.with_options("replica", f"--replicaof 127.0.0.1 {master.port}")
    fill(master)
    wait_in_sync(master, replica)
    replica.stop()
    rewrite(master)
    fill(master, "later_")
    facts = {"contents": contents(master)}
    master.cmd("CONFIG", "SET", "save", "")
    end(master)
    return facts


def configuration(scene):
    settings = {
        "maxmemory": "100mb", "maxmemory-policy": "allkeys-lfu", "save": "900 1 60 500", "empty-master-guard": "yes",
        "notify-keyspace-events": "KEA", "client-output-buffer-limit": "pubsub 1mb 512kb 30", "shutdown-handover": "no",
        "masterauth": 'quote " hash # backslash \\ ü', "announce-view": "outside address redis.example:6380 user app",
    }
    inline = scene.with_file("inline", "# A comment.", f"requirepass {PASSWORD}", password=PASSWORD)
    (scene.world.dir / "data" / "users.acl").touch()
    separate = scene.with_file("separate", "aclfile ../users.acl")
    facts = {}
    for node in inline, separate:
        node.cmd("CONFIG", "SET", *(word for setting in settings.items() for word in setting))
        node.cmd("ACL", "SETUSER", "app", "on", ">secret", "~app:*", "&news", "+@read", "-keys", "(~jobs +lpush)")
        node.cmd("CONFIG", "REWRITE")
        facts[node.name] = {"settings": pairs(node.cmd("CONFIG", "GET", *settings)), "users": node.cmd("ACL", "LIST")}
    separate.cmd("ACL", "SAVE")
    return facts


def group_with_files(scene):
    lines = [f"requirepass {PASSWORD}", f"masterauth {PASSWORD}", "repl-diskless-sync-delay 0"]
    old = scene.with_file("old", *lines, password=PASSWORD)
    new = scene.with_file("new", *lines, f"replicaof 127.0.0.1 {old.port}", password=PASSWORD)
    return switch_over_and_stop(scene, old, new, scene.sentinels(old, 3, f"sentinel auth-pass mymaster {PASSWORD}"))


def group_with_options(scene):
    old = scene.with_options("old")
    new = scene.with_options("new", f"--replicaof 127.0.0.1 {old.port}")
    return switch_over_and_stop(scene, old, new, scene.sentinels(old, 1))


def following(master):
    return dict(REDIS_MASTER_HOST="127.0.0.1", REDIS_MASTER_PORT_NUMBER=str(master.port))


def container_pair(scene, **variables):
    variables |= dict(REDOUBT_REPL_DISKLESS_SYNC_DELAY="0")
    old = scene.container("old", REDIS_REPLICATION_MODE="master", **variables)
    return old, scene.container("new", REDIS_REPLICATION_MODE="slave", **following(old), **variables)


def volume(scene):
    old, new = container_pair(scene, REDIS_AOF_ENABLED="yes")
    sentinels = [
        scene.container(name, REDIS_MASTER_SET="mymaster", REDOUBT_NODE_NAME=name, **following(old))
        for name in ("sentinel-0", "sentinel-1", "sentinel-2")
    ]
    return switch_over_and_stop(scene, old, new, sentinels)


def volume_of_another_network(scene):
    """The replica was promoted while the master was down, at an address that it no longer has."""
    old, new = container_pair(scene)
    fill(old)
    wait_in_sync(old, new)
    old.stop()
    new.cmd("CONFIG", "SET", "bind", f"127.0.0.1 {FORMER_ADDRESS}")
    promoter = wait_until(lambda: Raw(FORMER_ADDRESS, new.port), "it listens there")
    promoter.command("REPLICAOF", "NO", "ONE")
    promoter.command("CONFIG", "REWRITE")
    new.cmd("SET", "after the failover", 1)
    facts = {"contents": contents(new)}
    new.stop()
    return facts


def cluster(scene):
    """Three masters and a replica, after one failover and in the middle of a slot migration."""
    nodes = old, second, third, new = [
        scene.with_options(name, f"--cluster-enabled yes --cluster-port {scene.next_port + 5} --appendonly yes")
        for name in ("old", "second", "third", "new")
    ]
    build(nodes[:3], [new])
    for node, key in (old, "b"), (second, "c"), (second, "{c}moved"), (third, "a"):
        node.cmd("SET", key, key)
    new.cmd("CLUSTER", "FAILOVER")
    old.wait_replica_of(new)
    wait_whole(nodes)
    third.cmd("CLUSTER", "SETSLOT", key_slot(b"c"), "IMPORTING", node_id(second))
    second.cmd("CLUSTER", "SETSLOT", key_slot(b"c"), "MIGRATING", node_id(third))
    second.cmd("MIGRATE", third.ip, third.port, "{c}moved", 0, 30_000)
    for node in nodes:
        node.cmd("CLUSTER", "SAVECONFIG")
    facts = {node.name: cluster_state(node) for node in nodes}
    # As at a power cut: none sees another one fail.
    for node in nodes:
        node.pause()
    return facts


def up(scene):
    """node-1 was killed as the master, and its file still says that it is one."""
    tool = Up(scene.world, PASSWORD)
    tool.on_dir("up", "--detach", "--base-port", scene.first_port, "--sentinel-port", scene.first_port + 5)
    nodes = {n["name"]: Node(scene.world, n["name"], n["port"], ".", [], {}, PASSWORD) for n in tool.status()["nodes"]}
    fill(nodes["node-1"])
    for name in "node-2", "node-3":
        wait_in_sync(nodes["node-1"], nodes[name])
    tool.on_dir("kill", "master")
    master = tool.until("a new master", lambda status: status["master"] not in (None, "node-1"))["master"]
    nodes[master].cmd("SET", "after the failover", 1)
    wait_in_sync(nodes[master], nodes["node-2" if master == "node-3" else "node-3"])
    facts = {"master": master, "password": PASSWORD, "contents": contents(nodes[master])}
    tool.on_dir("down")
    return facts


def rdb_14(scene):
    node = scene.with_options("node")
    fill(node)
    node.cmd("XNACK", "stream", "group", "FAIL", "IDS", 1, "1-1")
    node.cmd("XADD", "once", "*", "f", "v")
    node.cmd("XCFGSET", "once", "IDMP-DURATION", 9999)
    node.cmd("XADD", "once", "IDMP", "producer", "message", "*", "f", "v")
    node.cmd("SAVE")
    assert (node.dir / "dump.rdb").read_bytes().startswith(b"REDIS0014")
    return {"contents": contents(node)}


def sync_group(scene):
    """The second node took over and has a write that the first, the configured master, lacks. Then the power failed."""
    lines = [SYNC, "appendonly yes", "appendfsync always", "repl-diskless-sync-delay 0"]
    old = scene.with_file("old", *lines)
    new = scene.with_file("new", *lines, f"replicaof 127.0.0.1 {old.port}")
    sentinels = scene.sentinels(old, 3, "sentinel down-after-milliseconds mymaster 3000")
    wait_members([old, new])
    fill(old)
    old.kill9()
    assert wait_members([new]) == [new]
    new.cmd("SET", "after the failover", 1)
    facts = {"contents": contents(new), "epoch": int(replication(new)["sync_epoch"])}
    for sentinel in sentinels:
        sentinel.wait_log(r"\+switch-master")
        sentinel.cmd("SENTINEL", "FLUSHCONFIG")
    for node in *sentinels, new:
        node.pause()
    return facts


def sync_cluster(scene):
    """Three masters and a replica that has taken over, with keys of the router's database 1, after a power cut."""
    options = f"--cluster-enabled yes --appendonly yes --appendfsync always --{SYNC}"
    nodes = old, _, _, new = [
        scene.with_options(name, f"{options} --cluster-port {scene.next_port + 5}")
        for name in ("old", "second", "third", "new")
    ]
    build(nodes[:3], [new])
    wait_members(nodes, 3)
    router = scene._node("router", f"router --port {scene.next_port} --cluster 127.0.0.1:{old.port}".split()).start()
    for database in 0, 1:
        router.client(db=database).mset({key: f"{key}{database}" for key in "abc"})
    router.stop()
    old.kill9()
    wait_members(nodes, 3)
    new.cmd("SET", "{b}after the failover", 1)
    for node in nodes[1:]:
        node.pause()
    return {}


def up_with_router(scene):
    tool = Up(scene.world)
    first = scene.first_port
    ports = {"--base-port": first, "--sentinel-port": first + 3, "--router-port": first + 7}
    tool.on_dir("up", "--detach", "--sync", "--router", *(word for option in ports.items() for word in option))
    router = Node(scene.world, "router", ports["--router-port"], ".", [], {}, None)
    fill(router)
    facts = {"router": router.port, "contents": contents(router)}
    tool.on_dir("down")
    return facts


def change_settings(node):
    node.cmd("ACL", "SETUSER", "app", "on", ">secret", "~app:*", "&news", "+@all", "-@admin", "(~jobs +lpush)")
    settings = {"maxmemory": "100mb", "notify-keyspace-events": "Eg", "list-compress-depth": "1"}
    node.cmd("CONFIG", "SET", *(word for setting in settings.items() for word in setting))
    return {"settings": pairs(node.cmd("CONFIG", "GET", *settings)), "users": node.cmd("ACL", "LIST")}


def group_settings(scene):
    """The configuration files still have a user that the group has deleted."""
    lines = ["group-settings yes", "user revoked on >secret ~* +@all", "repl-diskless-sync-delay 0"]
    master = scene.with_file("master", *lines)
    replica = scene.with_file("replica", *lines, f"replicaof 127.0.0.1 {master.port}")
    master.cmd("ACL", "DELUSER", "revoked")
    facts = change_settings(master)
    fill(master)
    wait_in_sync(master, replica)
    facts["contents"] = contents(master)
    for node in replica, master:
        assert node.stop() == 0
    return facts


def machines(scene, is_killed):
    """A group after a switchover. The last machine left early, and lacks a write and the deletion of a user."""
    group = first, second, last = [machine.start() for machine in machines_at(scene.world, scene.first_port)]
    master_of(group)
    if is_killed:
        for machine in group:
            assert machine.at(machine.data_port, "CONFIG", "SET", "appendfsync", "always") == "OK"
    fill(first)
    first.cmd("ACL", "SETUSER", "revoked", "on", ">secret", "~*", "+@all")
    first.group("switchover")
    master = master_of(group)
    history, new_master = first.data / "redoubt-console", f"{master.ip}:{master.data_port}"
    wait_until(lambda: f'"new_master":"{new_master}"' in history.read_text(), "the switchover is saved", SETTLE)
    assert last.stop() == 0
    first.cmd("ACL", "DELUSER", "revoked")
    facts = change_settings(first) | {"first_port": scene.first_port, "new_master": new_master}
    fill(first, "later_")
    facts["contents"] = contents(first)
    for machine in first, second:
        if is_killed:
            machine.pause()
        else:
            assert machine.stop() == 0
    return facts


def archives(scene):
    """A plain and an encrypted archive of one server, with every type in the snapshot and in the log, and a flush."""
    node = scene.with_options("node", "--appendonly yes")
    key = node.dir.parent / "key"
    key.write_text("the key of the encrypted archive of this fixture\n")
    plain = Archive(scene.world, key.parent / "plain")
    encrypted = Archive(scene.world, key.parent / "encrypted", args=["--key-file", key])
    fill(node)
    followers = {archive: archive.follow(node) for archive in (plain, encrypted)}
    facts = {"first": contents(node), "first_at": moment()}
    fill(node, "later_")
    facts["before_flush"] = contents(node)
    node.cmd("FLUSHALL")
    node.cmd("SET", "after the flush", 1)
    facts["contents"] = contents(node)
    for archive, follower in followers.items():
        archive.wait_current()
        follower.stop()
    assert node.stop() == 0
    return facts


def up_with_machines(scene):
    tool = Up(scene.world, PASSWORD)
    tool.on_dir("up", "--detach", "--node", "--base-port", scene.first_port, "--sentinel-port", scene.first_port + 7)
    machine = Node(scene.world, "machine", tool.status()["machines"][0]["port"], ".", [], {}, PASSWORD)
    fill(machine)
    facts = {"password": PASSWORD, "contents": contents(machine)}
    tool.on_dir("down")
    return facts


def cluster_of_one(scene, name):
    node = scene.with_options(name, f"--cluster-enabled yes --cluster-port {scene.next_port + 5}")
    node.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    wait_whole([node])
    return node


def pinned_database(scene):
    node = cluster_of_one(scene, "node")
    words = f"router --port {scene.next_port} --cluster 127.0.0.1:{node.port} --pin-database-0"
    router = scene._node("router", words.split()).start()
    fill(router)
    facts = {"contents": contents(router)}
    assert node.stop() == 0
    return facts


def stop_all(nodes):
    for node in nodes:
        assert node.stop() == 0


def fill_group(scene, machine):
    fill(machine)
    return change_settings(machine) | {"first_port": scene.first_port, "contents": contents(machine)}


def machine_alone(scene):
    machine = master_of([machines_at(scene.world, scene.first_port, count=1)[0].start()])
    facts = fill_group(scene, machine)
    scene.record_card("alone", machine)
    stop_all([machine])
    return facts


def move(scene, is_cut_over):
    """Three machines with a copy of their source. After the cutover they have writes that the fenced source lacks."""
    lines = [f"requirepass {GROUP_PASSWORD}", "repl-diskless-sync-delay 0"]
    source = scene.with_file("source", *lines, password=GROUP_PASSWORD)
    facts = fill_group(scene, source)
    source.cmd("CONFIG", "REWRITE")
    group = first, *_ = [machine.start() for machine in machines_from(source)]
    wait_note(first, "Every machine has the data")
    if is_cut_over:
        first.group("cutover", "--yes")
        master_of(group).cmd("SET", "after the cutover", 1)
        facts |= {"contents": contents(first), "users": first.cmd("ACL", "LIST")}
    scene.record_card("after-cutover" if is_cut_over else "following", first)
    stop_all([*group, source])
    return facts


def shards_with_spare(scene):
    """Whole databases on both shards and a spread one, after a switchover."""
    shards = shards_at(scene.world, scene.first_port).start()
    shards.client(2).mset({f"spread:{number}": number for number in range(20)})
    for shard in shards.settle()["shards"]:
        shards.client(shard["databases"][-1]).set("shard", shard["number"])
    shards.group("switchover", "--to", shards.members(2)[1].address)
    facts = {"layout": shard_layout(shards)} | fill_group(scene, shards.machines[0])
    scene.record_card("shard-master", shards.members(1)[0])
    scene.record_card("spare", shards.members(None)[0])
    stop_all(shards.machines)
    return facts


def password_overlap(scene, count, seconds):
    """The group stops while the user `app` has its old and its new password."""
    group = [machine.start() for machine in machines_at(scene.world, scene.first_port, count=count)]
    master = master_of(group)
    change_settings(master)
    master.group("password", "--of", "app", "--overlap", seconds, REDOUBT_NEW_PASSWORD="newer")
    if count > 1:
        scene.record_card("overlap-master", master)
        scene.record_card("overlap-replica", others(group, master)[0])
    stop_all(group)
    for machine in group:
        rotation = json.loads((machine.data / "redoubt-machine").read_text())["roster"]["rotation"]
        assert not rotation["is_done"]
    return {"first_port": scene.first_port, "until": rotation["until"]}


def archive_with_series(scene):
    """Three clusters have written one archive in turn, each a key in its snapshot and one in its log."""
    archive, series = Archive(scene.world, scene.world.dir / "data" / "archive"), []
    for name in "first", "second", "third":
        node = cluster_of_one(scene, name)
        node.cmd("SET", f"{name} snapshot", 1)
        if series:
            archive.hand_over(node)
        follower = archive.follow(node, "--keep", "5000w")
        node.cmd("SET", f"{name} log", 1)
        series.append({"contents": contents(node), "at": moment()})
        archive.wait_current()
        follower.stop()
        stop_all([node])
    return {"series": series}


def move_taken_over(scene):
    """The source restarted empty, so each machine set its copy aside. Then the source died and was given up."""
    lines = [f"requirepass {GROUP_PASSWORD}", "repl-diskless-sync-delay 0"]
    source = scene.with_file("source", *lines, password=GROUP_PASSWORD)
    group = first, *_ = [machine.start() for machine in machines_from(source)]
    wait_note(first, "Every machine has the data")
    write(source, group, "set aside")
    source.kill9()
    fill(source.start())
    write(source, group, "last")
    source.kill9()
    wait_finding(first, "blocked")
    first.group("accept-loss", "--yes")
    facts = {"contents": contents(master_of(group))}
    scene.record_card("after-takeover", first)
    stop_all(group)
    return facts


def log_scripts_and_messages(machine):
    """Puts a script, a keyspace event and both kinds of message into the replication log, and so into the archive."""
    machine.cmd("CONFIG", "SET", "notify-keyspace-events", "Eg")
    listener = machine.raw(SETTLE)
    listener.command("PSUBSCRIBE", "__keyevent@*")
    machine.cmd("EVAL", "redis.call('SET', KEYS[1], 1, 'PXAT', ARGV[1])", 1, "by a script", YEAR_2200)
    assert listener.read()[-1] == b"by a script"
    for command in "PUBLISH", "SPUBLISH":
        machine.cmd(command, "channel", "message")


def machine_removed(scene):
    """Three of four machines are left, one after a full sync with a script. Two users have overlapping passwords."""
    archive, options = own_archive(scene.world)
    group = machines_at(scene.world, scene.first_port, *options)
    scene.record_card("unfounded", group[0].start())
    master = master_of([group[0], *(machine.start() for machine in group[1:])])
    replica, removed = others(group, master)[0], Machine(scene.world)
    archive.wait_current()
    log_scripts_and_messages(master)
    fill(master)
    stop_all([replica])
    shutil.rmtree(replica.data / "appendonlydir")
    (replica.data / "dump.rdb").unlink(missing_ok=True)
    replica.start()
    master_of(group).group("verify")
    scene.record_card("verified-master", master)
    scene.record_card("verified-replica", replica)
    removed.peers = group
    master_of([*group, removed.start()])
    master.group("remove", removed.address)
    removed.fails()
    for user in "app", "shop":
        master.cmd("ACL", "SETUSER", user, "on", ">secret", "~*", "+@all")
        master.group("password", "--of", user, "--overlap", CENTURY, REDOUBT_NEW_PASSWORD="newer")
    archive.wait_current()
    facts = {"first_port": scene.first_port, "removed": removed.address, "contents": contents(master)}
    scene.record_card("after-removal", master)
    stop_all(group)
    return facts


def shard_given_up(scene):
    """After a FLUSHDB, the second shard was lost and given up. Nobody has confirmed the loss."""
    archive, options = own_archive(scene.world)
    shards = shards_at(scene.world, scene.first_port, *options, spares=0)
    for machine in shards.machines:
        machine.args += ["--physical-host", machine.name]
    left = shards.start().members(1)[0]
    archive.wait_current()
    spread = shards.client(2, left)
    spread.mset({f"flushed:{number}": number for number in range(20)})
    facts = {"first_port": scene.first_port, "before_flush": contents(left)}
    spread.flushdb()
    log_scripts_and_messages(left)
    spread.mset({f"spread:{number}": number for number in range(20)})
    facts |= {"before_loss": contents(left), "before_loss_at": moment()}
    archive.wait_current()
    for machine in shards.members(2):
        machine.kill9()
        machine.wipe()
    wait_until(lambda: "none of its machines answers" in left.group("status", code=None), "the shard is missed", SETTLE)
    left.group("accept-loss", "--yes")
    left.group("shards", 1, "--yes")
    facts |= {"layout": shard_layout(shards), "contents": contents(left)}
    archive.wait_current()
    scene.record_card("after-shard-loss", left)
    stop_all(shards.running())
    return facts


def write_json_and_bloom(node, prefix):
    """Documents and filters, with a TTL and a filter that has grown."""
    document = {"name": "grüße", "numbers": [1, -2.5, 1 << 62], "nested": {"none": None, "flag": True}}
    node.cmd("JSON.SET", f"{prefix}document", "$", json.dumps(document))
    node.cmd("JSON.ARRAPPEND", f"{prefix}document", "$.numbers", 7)
    node.cmd("PEXPIREAT", f"{prefix}document", YEAR_2200)
    node.cmd("BF.ADD", f"{prefix}filter", 1)
    node.cmd("BF.RESERVE", f"{prefix}grown", 0.001, 50)
    node.cmd("BF.MADD", f"{prefix}grown", *range(400))


def json_and_bloom(scene):
    """They are in the base and the log of an AOF and of an archive, in an RDB, and in a base of commands."""
    archive, options = own_archive(scene.world)
    server = scene.with_options("server", "--appendonly yes --aof-use-rdb-preamble no")
    [machine] = machines_at(scene.world, scene.first_port + 1, *options, count=1, has_console=False)
    master_of([machine.start()])
    for node in server, machine:
        write_json_and_bloom(node, "")
    rewrite(server)
    machine.cmd("BGREWRITEAOF")
    archive.wait_current()
    for node in server, machine:
        write_json_and_bloom(node, "later_")
    server.cmd("SAVE")
    archive.wait_current()
    facts = {"first_port": scene.first_port + 1, "contents": contents(machine)}
    assert contents(server) == facts["contents"]
    stop_all([server, machine])
    return facts


# A fixture's ports follow from its position: add new ones at the end.
SCENES = {
    "rdb": lambda scene: rdb(scene, field_ttls=False),
    "rdb-field-ttls": lambda scene: rdb(scene, field_ttls=True),
    "aof-stopped": lambda scene: aof(scene, "--aof-use-rdb-preamble no --aof-timestamp-enabled yes", Node.stop),
    "aof-killed": lambda scene: aof(scene, "--appendfsync always", Node.kill9),
    "configuration": configuration,
    "group-with-files": group_with_files,
    "group-with-options": group_with_options,
    "volume": volume,
    "volume-of-another-network": volume_of_another_network,
    "cluster": cluster,
    "up": up,
    "aof-with-failed-commands": None,  # Only 2eb4707 wrote it. The entry keeps the later scenes' ports.
    "rdb-14": rdb_14,
    "sync-group": sync_group,
    "sync-cluster": sync_cluster,
    "up-with-router": up_with_router,
    "group-settings": group_settings,
    "machines-stopped": lambda scene: machines(scene, is_killed=False),
    "machines-killed": lambda scene: machines(scene, is_killed=True),
    "archives": archives,
    "up-with-machines": up_with_machines,
    "pinned-database": pinned_database,
    "machine-alone": machine_alone,
    "move-in-progress": lambda scene: move(scene, is_cut_over=False),
    "move-cut-over": lambda scene: move(scene, is_cut_over=True),
    "shards-with-spare": shards_with_spare,
    "password-overlap": lambda scene: password_overlap(scene, count=3, seconds=CENTURY),
    "password-overlap-ended": lambda scene: password_overlap(scene, count=1, seconds=45),
    "archive-with-series": archive_with_series,
    "move-taken-over": move_taken_over,
    "machine-removed": machine_removed,
    "shard-given-up": shard_given_up,
    "json-and-bloom": json_and_bloom,
}


def freeze(play, first_port, target):
    world = World(f"freeze-{target.name}")
    scene = Scene(world, first_port)
    try:
        recorded = {"facts": play(scene), "nodes": scene.launches}
    finally:
        world.close(keep=True)
    shutil.copytree(world.dir / "data", target, ignore=shutil.ignore_patterns("*.log", "*.sock"))
    replace_path(target, world.dir / "data", PLACEHOLDER)
    (target / "fixture.json").write_text(json.dumps(recorded, indent=1, sort_keys=True) + "\n")
    for path in target.rglob("*"):
        assert path.is_dir() or bytes(world.dir) not in path.read_bytes(), f"{path} holds a path of this machine"
    cards = PACKED.parent / "cards" / target.parent.name
    for name, text in scene.cards.items():
        cards.mkdir(exist_ok=True)
        (cards / name).write_text(text)
    shutil.rmtree(world.dir)


def main(binary, release, isolated=None):
    if not isolated:
        command = [*unshare("--net"), sys.executable, __file__, binary, release, "isolated"]
        os.execv(command[0], command)
    sh("ip", "link", "set", "lo", "up")
    sh("ip", "address", "add", f"{FORMER_ADDRESS}/32", "dev", "lo")
    os.environ["REDOUBT_BIN"] = os.path.abspath(binary)
    assert not (PACKED / f"{release}.tar.xz").exists(), "that release is frozen already"
    # A run that has failed continues with the scenes that are missing.
    staging = ROOT / "target" / "freezing" / release
    for position, (name, play) in enumerate(SCENES.items()):
        if play and not (staging / name).exists():
            print(name, flush=True)
            freeze(play, 11_500 + 10 * position, staging / name)
    (staging / "chart").mkdir(exist_ok=True)
    shutil.copy(ROOT / "charts" / "redoubt" / "values.yaml", staging / "chart")
    shutil.make_archive(str(PACKED / release), "xztar", staging.parent, release)


if __name__ == "__main__":
    main(*sys.argv[1:]) if len(sys.argv) > 2 else sys.exit(__doc__)
