"""Work that the server skips for speed must still happen where it matters."""

from pathlib import Path

import pytest

from harness import PRODUCT, wait_until

pytestmark = pytest.mark.redoubt_only


def test_a_quiet_server_expires_keys_and_fields_that_nobody_reads(world):
    listeners = []
    # These TTLs end after the server has begun to skip its periodic work.
    for command in ("SET k v PX 3000", "HSETEX k PX 3000 FIELDS 1 f v"):
        node = world.server(PRODUCT, "notify-keyspace-events EA")
        listeners.append(node.raw())
        listeners[-1].command("PSUBSCRIBE", "__keyevent@0__:*expired")
        node.cmd(*command.split())
    assert [listener.read()[3] for listener in listeners] == [b"k", b"k"]


def keepalive_seconds(node, client):
    """The server socket's keepalive timer; 0 without any timer, None while another one runs."""
    ports = [node.port, client.socket.getsockname()[1]]
    for fields in map(str.split, Path("/proc/net/tcp").read_text().splitlines()[1:]):
        if [int(address[-4:], 16) for address in fields[1:3]] == ports:
            kind, ticks = fields[5].split(":")
            return int(ticks, 16) / 100 if kind in ("00", "02") else None
    return None


def test_new_connections_get_the_current_keepalive(world):
    node = world.server(PRODUCT)

    def connect_with(seconds):
        client = node.raw()
        assert client.command("PING") == b"PONG"

        def has_timer():
            left = keepalive_seconds(node, client)
            return left is not None and seconds / 2 <= left <= seconds

        wait_until(has_timer, f"a keepalive of {seconds} s")

    for seconds in (1000, 0, 5000):
        node.cmd("CONFIG", "SET", "tcp-keepalive", seconds)
        # The later ones inherit it from the listener.
        for _ in range(3):
            connect_with(seconds)
