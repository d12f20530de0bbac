"""A full sync that hangs, or that a replica's disk cannot store, must not cost the master or other replicas much."""

import os
import resource
import socket

import pytest

from harness import PRODUCT, same_data, wait_until

pytestmark = pytest.mark.redoubt_only

# More than a replica's queue and the socket buffers hold.
MEGABYTES = 24


def large_master(world, *lines):
    master = world.server(PRODUCT, "repl-timeout 3600", "rdbcompression no", *lines)
    with master.client() as client:
        for key in range(MEGABYTES * 10):
            client.set(key, os.urandom(100_000))
    return master


def hung_replica(master):
    """A connection that asks for a full sync and reads nothing."""
    connection = socket.socket()
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
    connection.connect((master.ip, master.port))
    connection.settimeout(60)
    connection.sendall(b"REPLCONF capa eof\r\n")
    assert connection.recv(5, socket.MSG_WAITALL) == b"+OK\r\n"
    connection.sendall(b"PSYNC ? -1\r\n")
    wait_until(lambda: master.info("replication")["connected_slaves"] == "1", "it is attached")
    return connection


def read_rdb(connection):
    with connection.makefile("rb") as stream:
        while not (line := stream.readline()).startswith(b"$EOF:"):
            assert line, "the master has closed the connection"
        mark, data = line[5:45], bytearray()
        while not data.endswith(mark):
            piece = stream.read1(1 << 20)
            assert piece, "the master has closed the connection"
            data += piece
    return data[:-len(mark)]


def limit_files(node, size):
    resource.prlimit(node.pid, resource.RLIMIT_FSIZE, (size, resource.RLIM_INFINITY))


@pytest.mark.parametrize("together", [False, True], ids=["next-snapshot", "same-snapshot"])
def test_a_hung_replica_holds_up_no_other_and_can_finish_later(world, together):
    lines = ["repl-diskless-sync-delay 600", "repl-diskless-sync-max-replicas 2"] if together else []
    master = large_master(world, *lines)
    with hung_replica(master) as hung:
        healthy = world.server(PRODUCT, f"replicaof {master.ip} {master.port}")
        healthy.wait_link_up()
        same_data(master, healthy)
        restored = world.server(PRODUCT, start=False)
        (restored.dir / "dump.rdb").write_bytes(read_rdb(hung))
    restored.start()
    wait_until(lambda: restored.digest() == master.digest(), "the late snapshot has all the data")


def test_a_hung_replica_is_dropped_if_its_snapshot_fits_in_no_file(world):
    master = large_master(world)
    limit_files(master, 1 << 20)
    with hung_replica(master):
        world.server(PRODUCT, f"replicaof {master.ip} {master.port}").wait_link_up()
        master.wait_log("Sending the snapshot to a replica failed")
        wait_until(lambda: master.info("replication")["connected_slaves"] == "1", "the hung one is gone")


def test_an_empty_replica_with_a_full_disk_loads_from_the_link(world):
    master, replica = large_master(world), world.server(PRODUCT)
    limit_files(replica, 1 << 20)
    replica.cmd("REPLICAOF", master.ip, master.port)
    replica.wait_link_up()
    same_data(master, replica)
    assert master.info("stats")["sync_full"] == "2"


def test_a_replica_with_a_full_disk_keeps_its_data_and_backs_off(world):
    master, replica = large_master(world), world.server(PRODUCT)
    replica.cmd("SET", "own", "data")
    limit_files(replica, 1 << 20)
    replica.cmd("REPLICAOF", master.ip, master.port)
    replica.wait_log("cannot be stored.* in 8 s")
    assert replica.cmd("GET", "own") == "data"
    limit_files(replica, resource.RLIM_INFINITY)
    assert replica.cmd("REPLICAOF", master.ip, master.port).startswith("OK")
    replica.wait_link_up()
    same_data(master, replica)
