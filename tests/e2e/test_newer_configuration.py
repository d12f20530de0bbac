"""Configuration and ACL files of Redis 8.8 and Valkey 9.1, as they ship and rewrite them."""

import grp
import subprocess
from pathlib import Path

import pytest
import redis

from harness import NEWER, PATIENCE, PRODUCT, redoubt_binary, wait_until
from test_cluster import member
from test_configuration import check_config

pytestmark = pytest.mark.redoubt_only
needs_newer = pytest.mark.skipif(not NEWER, reason="they come from conda-forge: install micromamba")
each_kind = pytest.mark.parametrize("kind", [pytest.param(k, marks=needs_newer) for k in ("redis-8.8", "valkey-9.1")])


def replace(node):
    """Starts Redoubt on the node's own files."""
    node.kill9()
    node.kind = PRODUCT
    return node.start()


@each_kind
def test_every_directive_and_every_choice(world, kind):
    node = world.server(kind)
    reply = node.cmd("CONFIG", "GET", "*")
    lines = []
    for name, value in zip(reply[::2], reply[1::2], strict=True):
        if name not in ("replicaof", "slaveof"):
            lines.append(f'{name} "{value}"')
        if value[:1].isalpha() and name != "tls-auth-clients-user":
            try:
                node.cmd("CONFIG", "SET", name, "unknown")
            except redis.ResponseError as error:
                lines += [f"{name} {word}" for word in str(error).partition("following: ")[2].split(", ") if word]
    assert len(lines) > 250
    (world.dir / "all.conf").write_text("\n".join(lines))
    code, output = check_config(world.dir / "all.conf")
    assert code == 0, output


@each_kind
def test_a_rewritten_file_with_all_hidden_directives(world, kind):
    node = world.server(kind)
    node.cmd("CONFIG", "SET", "masterauth", "plum", "slowlog-max-len", 7)
    node.cmd("DEBUG", "CONFIG-REWRITE-FORCE-ALL")
    for _ in range(2):
        replace(node)
        assert node.cmd("CONFIG", "GET", "*auth", "slowlog-max-len") == ["masterauth", "plum", "slowlog-max-len", "7"]
        node.cmd("CONFIG", "REWRITE")


@each_kind
def test_a_saved_acl_file(world, kind):
    (world.dir / "users.acl").touch()
    node = world.server(kind, f"aclfile {world.dir}/users.acl")
    node.cmd("ACL", "SETUSER", "app", "on", ">plum", "~a:*", "+@read", "(~b +set)")
    node.cmd("ACL", "SAVE")
    ask = replace(node).raw().command
    assert ask("AUTH", "app", "plum") == ask("SET", "b", 1) == b"OK"
    assert ask("GET", "a:1") is None and ask("GET", "b").startswith("NOPERM")


@each_kind
def test_a_rewritten_sentinel_file(world, kind):
    master = world.server(kind)
    node = world.sentinel(kind, f"sentinel monitor mymaster 127.0.0.1 {master.port} 2")
    node.cmd("SENTINEL", "SET", "mymaster", "master-reboot-down-after-period", 7000)
    myid = node.cmd("SENTINEL", "MYID")
    assert replace(node).cmd("SENTINEL", "MYID") == myid
    node.cmd("SENTINEL", "FLUSHCONFIG")
    assert node.config_text().count("reboot-down-after-period mymaster 7000") == 1


@needs_newer
def test_the_stock_file_of_redis_8():
    code, output = check_config(Path(NEWER) / "redis-8.8/etc/redis.conf", "--dir", ".")
    assert code == 0, output


@each_kind
def test_a_peer_with_a_slash_in_its_name(world, kind):
    ours, peer = member(world, PRODUCT), member(world, kind, "cluster-announce-human-nodename dc1/node")
    ours.cmd("CLUSTER", "MEET", peer.ip, peer.port, peer.cmd("CONFIG", "GET", "cluster-port")[1])
    wait_until(lambda: "nodename=dc1/node" in (ours.dir / "nodes.conf").read_text(), "a heartbeat brings the name")
    myid = peer.cmd("CLUSTER", "MYID")
    assert replace(peer).cmd("CLUSTER", "MYID") == myid


@pytest.mark.root
def test_access_restrictions_are_applied_or_refused(world):
    code, output = check_config("--tls-auth-clients-user", "URI")
    assert code == 1 and "tls-auth-clients-user" in output
    node = world.server(PRODUCT, "unixsocket s", "unixsocketgroup daemon")
    assert (node.dir / "s").stat().st_gid == grp.getgrnam("daemon").gr_gid


@pytest.mark.parametrize("tool", ["server", "sentinel", "cli", "benchmark", "check-aof", "check-rdb"])
def test_valkey_program_names(tool):
    def usage(name):
        done = subprocess.run([name, "--help"], executable=redoubt_binary(), capture_output=True, timeout=PATIENCE)
        return done.stdout + done.stderr

    assert usage(f"valkey-{tool}") == usage(f"redis-{tool}") != usage("redoubt")
