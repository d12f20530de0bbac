"""Text from users adds no line to INFO, the metrics or the log. The node's unit tests try each directive and name."""

import re
import urllib.request

import pytest

from harness import RespError, free_port
from router_support import OverCluster

pytestmark = pytest.mark.redoubt_only
TEXTS = ["order\r\nforged:1\r\n7", 'a"}\nforged 1\\', "a\u2028forged:1\x85forged:2", "a,forged=1"]
SAMPLE = re.compile(r'\w+(\{(\w+="([^"\\]|\\.)*",?)+\})? \S+')


def send_everywhere(connection):
    for text in TEXTS:
        error = connection.command("EVAL", "return redis.error_reply(ARGV[1] .. ' not found')", 0, text)
        assert isinstance(error, RespError) and "not found" in error
        assert connection.command("EVAL", "redis.log(redis.LOG_WARNING, ARGV[1]) return 1", 0, text) == 1
        assert isinstance(connection.command(text, text), RespError)
        assert connection.command("PING") == b"PONG"


def check_info(node):
    lines = node.cmd("INFO", "everything").splitlines()
    assert all(re.fullmatch(r"|# \w+|[^:# ]+:.*", line) and not line.startswith("forged") for line in lines), lines
    return node.client().info("everything")


def check_log(node):
    lines = node.log().splitlines()
    assert any("forged" in line for line in lines) and not any(line.startswith("forged") for line in lines)


def test_a_server(world):
    port = free_port()
    server = world.server("redoubt", f"http-port {port}")
    send_everywhere(server.raw())
    for text in TEXTS:
        assert server.cmd("CONFIG", "SET", "availability-zone", text) == "OK"
        assert check_info(server)["errorstat_order"] == {"count": 1}
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{server.ip}:{port}/metrics") as reply:
        samples = [line for line in reply.read().decode().splitlines() if not line.startswith("#")]
    assert 'redis_errors_total{err="order"} 1' in samples and all(map(SAMPLE.fullmatch, samples))
    check_log(server)


def test_a_sentinel(world):
    master, sentinel = world.server("redoubt"), world.sentinel("redoubt")
    for text in TEXTS:
        assert sentinel.cmd("SENTINEL", "MONITOR", text, master.ip, master.port, 2) == "OK"
    info = check_info(sentinel)
    for index in range(len(TEXTS)):
        assert list(info[f"master{index}"])[1:] == ["status", "address", "slaves", "sentinels"]
    check_log(sentinel)


@pytest.mark.full
def test_a_router_that_merges_the_info_of_a_cluster(world):
    router = OverCluster(world).router
    send_everywhere(router.raw())
    assert check_info(router)["errorstat_order"] == {"count": 1}
