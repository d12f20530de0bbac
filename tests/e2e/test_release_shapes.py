"""Groups of one, moves, shards, losses, overlaps and series in archives, as releases since 0.3.0 stored them."""

import itertools
import shutil

import pytest

from backup_support import Archive, now
from harness import PRODUCT, wait_until
from node_support import PASSWORD, Machine, master_of, wait_whole
from stored import (
    FIXTURES, contents, machines_at, machines_from, own_archive, releases_with, shard_layout, shards_at, thaw,
)
from test_node import ACCEPTED, REFUSED, wait_logins
from test_node_from import wait_note
from test_node_move_days import tool, wait_finding
from test_release_machines import assert_kept

pytestmark = pytest.mark.redoubt_only


@pytest.fixture(params=releases_with("machine-alone"))
def stored(request, world):
    return lambda name: thaw(world, FIXTURES / request.param / name)


def two_runs(machines):
    """Starts the machines for each turn of a loop. The second start reads what the first has made of the files."""
    yield [machine.start() for machine in machines]
    for machine in machines:
        assert machine.stop() == 0
    yield [machine.start() for machine in machines]


def assert_no_loss(status):
    assert "possible-loss" not in [finding["code"] for finding in status["findings"]]


def test_a_group_of_one_resumes_and_grows(world, stored):
    [facts] = stored("machine-alone")
    for [first] in two_runs(machines_at(world, facts["first_port"], count=1)):
        assert_no_loss(wait_whole([first]))
        assert_kept(first, facts)
    second = Machine(world)
    second.peers = [first]
    wait_whole([first, second.start()], despite="expect-one")
    first.group("verify")


def test_a_move_resumes_and_is_cut_over(stored):
    facts, source = stored("move-in-progress")
    source.start().cmd("SET", "after the upgrade", 1)
    machines = first, *_ = machines_from(source)
    for _ in two_runs(machines):
        wait_note(first, "Every machine has the data")
        assert first.status()["master"] == f"{source.ip}:{source.port}"
    first.group("cutover", "--yes")
    assert source.role_name() == "slave"
    assert master_of(machines).cmd("GETDEL", "after the upgrade") == "1"
    assert_kept(first, facts)


@pytest.mark.full
def test_a_finished_move_never_follows_its_source_again(stored):
    facts, source = stored("move-cut-over")
    assert source.start().role_name() == "slave"
    for machines in two_runs(machines_from(source)):
        status = wait_whole(machines)
        assert (status["moving_in"], status["mode"]) == (False, "sync")
        assert_no_loss(status)
        assert_kept(master_of(machines), facts)
    assert source.info("stats")["sync_full"] == "0"


@pytest.mark.full
def test_shards_resume_with_their_layout_and_use_their_spare(world, stored):
    [facts] = stored("shards-with-spare")
    shards = shards_at(world, facts["first_port"])
    for machines in two_runs(shards.machines):
        assert shard_layout(shards) == facts["layout"]
        assert_no_loss(shards.settle())
        assert_kept(machines[0], facts)
        wait_logins(machines, ACCEPTED, "app", "secret")
    [spare] = shards.members(None)
    leaving = next(machine for machine in shards.members(2) if machine.zone == spare.zone)
    spare.group("remove", leaving.address)
    leaving.fails()
    assert spare in shards.members(2)
    spare.group("verify")
    assert_kept(spare, facts)


@pytest.mark.full
def test_an_overlap_goes_on_until_the_next_change(world, stored):
    [facts] = stored("password-overlap")
    for machines in two_runs(machines_at(world, facts["first_port"])):
        assert "stays valid" in master_of(machines).group("status")
        for password in "secret", "newer":
            wait_logins(machines, ACCEPTED, "app", password)
    machines[0].group("password", "--of", "app", "--overlap", "1s", REDOUBT_NEW_PASSWORD="newest")
    for password, expected in ("secret", REFUSED), ("newer", REFUSED), ("newest", ACCEPTED):
        wait_logins(machines, expected, "app", password)


@pytest.mark.full
def test_an_overlap_that_ended_while_the_group_was_down_revokes_the_old_password(world, stored):
    [facts] = stored("password-overlap-ended")
    if now() < facts["until"]:
        pytest.skip("needs a clock that is past the release")
    for machines in two_runs(machines_at(world, facts["first_port"], count=1)):
        wait_whole(machines)
        wait_logins(machines, ACCEPTED, "app", "newer")
        wait_logins(machines, REFUSED, "app", "secret")


def test_each_series_of_an_archive_is_restored_and_the_last_is_continued(world, stored):
    facts, *_, source = stored("archive-with-series")
    archive, target = Archive(world, source.dir.parent / "archive"), world.server(PRODUCT)

    def assert_restorable():
        archive.run("verify")
        assert sorted(series["number"] for series in archive.list()["series"]) == [1, 2, 3]
        for number, series in enumerate(facts["series"], 1):
            archive.restore(target, "--replace", "--series", number, until=series["at"])
            assert contents(target) == series["contents"]

    assert_restorable()
    archive.follow(source.start(), "--keep", "5000w")
    wait_until(lambda: source.cmd("SET", "after the upgrade", 1), "the cluster serves")
    archive.wait_current()
    assert_restorable()
    archive.restore(target, "--replace", "--series", 3)
    assert contents(target) == contents(source)


@pytest.mark.full
@pytest.mark.parametrize("release", releases_with("move-taken-over"))
def test_a_takeover_stands_and_the_copy_of_its_source_is_restored(world, release):
    facts, source = thaw(world, FIXTURES / release / "move-taken-over")
    machines = first, *_ = machines_from(source.start())
    for _ in two_runs(machines):
        assert contents(master_of(machines)) == facts["contents"]
        wait_finding(first, "possible-loss")
    assert source.info("stats")["sync_full"] == "0"
    [copy] = first.data.glob("set-aside/source-*")
    assert tool("backup", "restore", copy, "--to", first.address, "--yes")[0] == 0
    assert first.cmd("GET", "set aside") == "1"


@pytest.mark.parametrize("release", releases_with("machine-removed"))
def test_a_removal_two_overlaps_and_an_archive_with_scripts_are_kept(world, release):
    [facts] = thaw(world, FIXTURES / release / "machine-removed")
    (archive, options), target = own_archive(world), world.server(PRODUCT, f"requirepass {PASSWORD}", password=PASSWORD)
    archive.restore(target)
    assert contents(target) == facts["contents"]
    for machines in two_runs(machines_at(world, facts["first_port"], *options)):
        master = master_of(machines)
        assert contents(master) == facts["contents"]
        assert "The group has 3 machines" in master.group("remove", facts["removed"])
        assert master.group("status").count("stays valid") == 2
        for login in itertools.product(["app", "shop"], ["secret", "newer"]):
            wait_logins(machines, ACCEPTED, *login)
    archive.wait_current()
    archive.run("verify")


@pytest.mark.full
@pytest.mark.parametrize("release", releases_with("shard-given-up"))
def test_a_lost_shard_is_still_reported_and_can_be_restored(world, release):
    [facts] = thaw(world, FIXTURES / release / "shard-given-up")
    (archive, options), target = own_archive(world), world.server(PRODUCT, f"requirepass {PASSWORD}", password=PASSWORD)
    archive.restore(target, "--before-flush", "--db", 2)
    assert contents(target) == facts["before_flush"]
    shards = shards_at(world, facts["first_port"], *options, spares=0)
    machines = first, *_ = [machine for machine in shards.machines if machine.data.exists()]
    for _ in two_runs(machines):
        assert shard_layout(shards) == facts["layout"]
        assert contents(first) == facts["contents"] != facts["before_loss"]
        wait_finding(first, "possible-loss")
    archive.wait_current()
    archive.restore(first, until=facts["before_loss_at"])
    assert contents(first) == facts["before_loss"]
    assert "no longer warns" in first.group("confirm-loss")


@pytest.mark.parametrize("release", releases_with("json-and-bloom"))
def test_json_and_bloom_keys_open_from_every_kind_of_file(world, release):
    facts, server = thaw(world, FIXTURES / release / "json-and-bloom")
    (archive, options), target = own_archive(world), world.server(PRODUCT, f"requirepass {PASSWORD}", password=PASSWORD)
    archive.restore(target)
    assert contents(target) == facts["contents"]
    assert contents(server.start()) == facts["contents"]
    server.kill9()
    shutil.rmtree(server.dir / "appendonlydir")
    server.args = [*server.args, "--appendonly", "no"]
    assert contents(server.start()) == facts["contents"]
    for machines in two_runs(machines_at(world, facts["first_port"], *options, count=1, has_console=False)):
        assert contents(master_of(machines)) == facts["contents"]
