"""A GET of a long string sends it from where it is stored. The client must get the same bytes as from a copy."""

import random
import socket

import pytest

from group_shapes import Group
from harness import encode, wait_until
from wire import Raw

pytestmark = pytest.mark.redoubt_only


def connect(machine, port):
    connection = Raw(machine.ip, port)
    connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
    assert connection.command("AUTH", machine.password) == b"OK"
    return connection


@pytest.mark.parametrize("shape", ["one", pytest.param("shards", marks=pytest.mark.full)])
def test_long_strings_arrive_whole_and_in_order(world, shape):
    master = Group(world, shape, "--appendonly", "no").start().members()[0]
    rng, writer = random.Random(1), master.raw()
    values = {f"key{size}": rng.randbytes(size) for size in (262_143, 262_144, 1_000_001, 4 << 20)}
    for key, value in values.items():
        assert writer.command("SET", key, value) == b"OK"
    memory = master.client().info("memory")["used_memory"]

    def gets():
        return master.client().info("commandstats")["cmdstat_get"]["calls"]

    for port in [master.port] + [master.data_port] * (shape == "one"):
        reader = connect(master, port)
        for key, value in list(values.items()) * 5:
            assert reader.command("GET", key) == value
        keys = rng.choices(list(values), k=8)
        due = gets() + len(keys)
        reader.send(b"".join(encode("GET", key) + encode("ECHO", key) for key in keys) + encode("SET", "done", port))
        # The strings change after their GETs have run. With shards, the router holds GETs back for a late reader.
        if shape == "one":
            wait_until(lambda due=due: gets() == due, "the GETs have run")
            for key in values:
                writer.command("SETRANGE", key, 200_000, b"changed by %d" % port)
        for key in keys:
            assert [reader.read(), reader.read()] == [values[key], key.encode()]
        assert reader.read() == b"OK"
        values = {key: writer.command("GET", key) for key in values}
        reader.send(encode("MULTI") + encode("GET", "key1000001") + encode("INCR", port) + encode("EXEC"))
        assert [reader.read() for _ in range(4)][-1] == [values["key1000001"], 1]
        reader.send(encode("GET", "key1000001"))
        reader.close()
    [newest] = writer.command("COMMANDLOG", "GET", 1, "large-reply")
    assert newest[2] == (4 << 20) + 12

    for key in values:
        assert writer.command("DEL", key) == 1
    freed = sum(map(len, values.values()))
    wait_until(lambda: master.client().info("memory")["used_memory"] < memory - freed // 2, "the strings are freed")
