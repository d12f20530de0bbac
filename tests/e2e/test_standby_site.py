"""The standby site of docs/guide/site-loss.md. With `-s`, the tests at a distance print the page's figures."""

import contextlib
import re
import threading
import time

import pytest

from backup_support import Archive
from harness import free_port, wait_until
from node_support import PASSWORD, SETTLE, Machine, plan, remarks, wait_whole
from router_support import Router, Site
from test_node_tls import files
from test_tls import certs  # noqa: F401
from web import probe, scrape, value

pytestmark = pytest.mark.redoubt_only
ROUND_TRIP = 0.08
# The site's cache flushes database 0, and Celery has 1.
OWN_DB = 2


def settle(active, standby):
    """Waits until `active` has the master and all copies, and `standby` keeps up."""
    def check():
        status = active[0].status()
        roles = {entry["port"]: entry for entry in status["machines"]}
        keeps_up = all(roles[it.port]["role"] == "standby" and roles[it.port]["lag_ms"] is not None for it in standby)
        codes = {finding["code"] for finding in status["findings"]}
        is_whole = status["state"] == "ok" and status["copies"] == len(active)
        if not (is_whole and keeps_up) or codes & {"standby", "site-switch"}:
            raise OSError(status)
        return status
    wait_until(lambda: len(active[0].status()["machines"]) == len(active + standby), "all have joined", SETTLE, 0.2)
    return wait_until(check, "the sites have settled", 2 * SETTLE, 0.2)


def two_sites(world, *args, standbys=3, hosts=None):
    hosts = hosts or [None] * (3 + standbys)
    east = [Machine(world, *args, host=host) for host in hosts[:3]]
    west = [Machine(world, *args, "--site", "west", host=host) for host in hosts[3:]]
    for machine in east + west:
        machine.peers, machine.http = east, free_port()
        machine.args += ["--http-port", machine.http]
    wait_whole([machine.start() for machine in east])
    for machine in west:
        machine.start()
    settle(east, west)
    return east, west


class Counter:
    """One connection that never retries, and counts."""

    def __init__(self, world, server, key="count"):
        self.connection, self.key, self.error, self.is_stopped = server.raw(SETTLE), key, None, False
        self.connection.command("AUTH", PASSWORD)
        self.connection.command("SELECT", OWN_DB)
        self.times = [time.monotonic()]
        self.thread = threading.Thread(target=self._run, daemon=True)
        self.thread.start()
        world.background(self)

    def _run(self):
        while not (self.is_stopped or self.error):
            try:
                reply = self.connection.command("INCR", self.key)
            except OSError as error:
                reply = error
            if reply == len(self.times):
                self.times.append(time.monotonic())
            else:
                self.error = reply or "no reply"
            time.sleep(0.01)

    def longest_pause(self, since):
        count = len(self.times)
        wait_until(lambda: self.error or len(self.times) > count + 3, "it counts on", SETTLE)
        assert not self.error
        times = [since] + [at for at in self.times if at > since]
        return max(later - earlier for earlier, later in zip(times, times[1:], strict=False))

    def close(self):
        self.is_stopped = True
        self.thread.join(SETTLE)


def test_one_standby_serves_clients_shows_its_lag_and_takes_over(world):
    east, (standby,) = two_sites(world, standbys=1)
    assert standby.cmd("SET", "order", 1) == "OK" and probe(standby, "/readyz") == "ok"
    text = east[0].group("status")
    assert "3 copies on 3 machines, and 1 in the standby site west" in text
    assert re.search(r"west .* standby .* behind", text)
    wait_until(lambda: re.search("The standby site west is .* behind", remarks(standby.status())), "a note", SETTLE)
    assert value(scrape(standby, login=f":{PASSWORD}"), "redoubt_group_standby", 'site="west"') == 1
    lag = "redoubt_group_standby_lag_seconds"
    login = f":{PASSWORD}"
    wait_until(lambda: value(scrape(east[0], login=login), lag, 'site="west"') is not None, "the lag shows", SETTLE)
    assert len(east[0].at(east[0].sentinel_port, "SENTINEL", "REPLICAS", "mymaster")) == 2

    assert "needs three machines" in east[0].group("switchover", "--to", standby.address, code=1)
    assert "always in sync mode" in east[0].group("set", "replication-mode", "async", code=1)
    assert "always in sync mode" in str(east[0].at(east[0].port, "CONFIG", "SET", "replication-mode", "async"))
    assert "not blocked" in standby.group("accept-loss", "--yes", code=1)

    wait_until(lambda: standby.at(standby.data_port, "GET", "order") == "1", "the write has arrived")
    for machine in east:
        machine.kill9()
    wait_until(lambda: "the active site default do not answer" in standby.group("status", code=1), "a block", SETTLE)
    assert "every write that was acknowledged until" in standby.group("accept-loss", "--yes")
    wait_until(lambda: standby.cmd("INCR", "order") == 2, "the standby serves", SETTLE)
    for machine in east:
        machine.start()
    settle([standby], east)
    standby.group("switchover", "--to", east[1].address)
    settle(east, [standby])
    assert east[0].cmd("GET", "order") == "2"

    standby.stop()
    wait_until(lambda: "in the standby site west does not answer" in remarks(east[0].status()), "a warning", SETTLE)
    assert east[0].status()["state"] == "ok"
    standby.args[standby.args.index("west")] = "north"
    assert "belongs to the site 'west'" in standby.start().fails()
    standby.wipe()
    standby.args[standby.args.index("north")] = "default"
    assert "that had this address is in the site 'west'" in standby.start().fails()
    east[0].group("remove", standby.address)
    assert len(east[0].status()["machines"]) == 3


def test_shards_refuse_a_site(world):
    assert "has no standby site" in plan(world, "--shards", 1, "--site", "west")[0].start().fails()


@pytest.mark.full
def test_a_switch_works_with_tls_and_moves_the_backup(world, certs):  # noqa: F811
    archive = Archive(world)
    east, west = two_sites(world, *files(certs), "--backup-to", archive.location)
    client = west[1].client(ssl=True, ssl_ca_certs=certs.ca.cert, ssl_check_hostname=False)
    assert client.incr("count") == 1
    wait_until(lambda: any("Writing the archive" in it.log() for it in east), "the active site writes", SETTLE)
    assert not any("Writing the archive" in it.log() for it in west)
    east[0].group("switchover", "--to", west[0].address)
    settle(west, east)
    assert client.incr("count") == 2
    wait_until(lambda: any("Writing the archive" in it.log() for it in west), "the new active site writes", SETTLE)
    assert len(archive.list()["spans"]) == 1


@pytest.mark.full
@pytest.mark.root
@pytest.mark.alone
def test_celery_runs_through_a_switch_a_cut_a_takeover_and_the_return(world):
    hosts = [world.network.host() for _ in range(6)]
    cable = world.network.move_away(hosts[:3], ROUND_TRIP)
    east, west = two_sites(world, hosts=hosts)
    time.sleep(12)
    before = cable.carried_bytes
    time.sleep(16)
    idle = (cable.carried_bytes - before) / 16
    lags = [entry["lag_ms"] for entry in settle(east, west)["machines"] if entry["lag_ms"]]

    sentinels = [word for machine in (east[0], west[0]) for word in ("--sentinel", machine.address)]
    router = Router(world, *sentinels, REDOUBT_ROUTER_PASSWORD=PASSWORD)
    site = Site(west[1])
    counters = [Counter(world, server, f"count-{server.port}") for server in (east[1], west[2], router)]
    pauses = []
    for active, standby in ((west, east), (east, west)):
        since = time.monotonic()
        west[0].group("switchover", "--to", active[0].address)
        settle(active, standby)
        pauses += [counter.longest_pause(since) for counter in counters]
        site.wait_rounds()
    print(f"\nidle link {idle / 1000:.0f} KB/s, lags {lags} ms, pauses {[round(it, 2) for it in pauses]} s")
    assert all(it.log().count("Full resync from master") <= 2 for it in east + west)

    def cut():
        stack = contextlib.ExitStack()
        for host in hosts[:3]:
            stack.enter_context(world.network.severed(host, hosts[3:]))
        return stack

    elections = sum(it.log().count("Asking the voters") for it in east + west)
    with cut():
        since = time.monotonic()
        wait_until(lambda: "in the standby site west" in remarks(east[0].status()), "the status warns", SETTLE)
        time.sleep(3)
        print(f"during a cut: {[round(it.longest_pause(since), 2) for it in counters[::2]]} s")
    settle(east, west)
    site.wait_rounds()
    assert sum(it.log().count("Asking the voters") for it in east + west) == elections

    with cut():
        east[0].client(db=OWN_DB).set("after the cut", 1)
        assert "Later writes will be lost" in west[0].group("accept-loss", "--yes", inside=west[0].host)
        site.wait_rounds()
        west[0].client(db=OWN_DB).set("site", "west")
        routed = router.client(password=PASSWORD, db=OWN_DB)
        wait_until(lambda: routed.get("site") == "west", "the router follows the takeover", SETTLE)
    status = settle(west, east)
    assert "possible loss" in remarks(status) and "set aside" in remarks(status)
    wait_until(lambda: counters[0].error, "the old site's clients are disconnected", SETTLE)
    assert east[0].client(db=OWN_DB).mget("site", "after the cut") == ["west", None]
    site.wait_rounds()
