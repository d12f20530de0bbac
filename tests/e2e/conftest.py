"""Fixtures of the end-to-end tests, and what a failed test shows."""

import zlib

import pytest
from xdist.scheduler import LoadScopeScheduling

import harness
import machine

# The tests of each of these files share one cluster, so they run on one worker and in their order.
SEQUENTIAL = ("test_cluster_tools.py", "test_slot_moves.py")
# Each of these may run nine machines or more. Three at once starve two cores, so they take turns.
SHARDED_LIVES = "test_a_long_life[shards-"
# These wait for half an hour, so a run would end late unless they start first.
# They take turns too: side by side, their chords of 1,000 tasks exceed Celery's limit of a minute.
LONGEST = "test_the_suite_passes_through_failovers[celery-"


class Scheduler(LoadScopeScheduling):
    """Hands out single tests, and SEQUENTIAL files whole. The pinned xdist and pytest ignore `xdist_group`."""

    def _split_scope(self, nodeid):
        for scope in SHARDED_LIVES, LONGEST:
            if scope in nodeid:
                return scope
        file = nodeid.partition("::")[0]
        return file if file.endswith(SEQUENTIAL) else nodeid


def pytest_xdist_make_scheduler(config, log):
    return Scheduler(config, log)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    # When the tests themselves are proven against real Redis, what only the product has is left out, visibly as deselected.
    if harness.PRODUCT == "redis":
        left_out = [item for item in items if item.get_closest_marker("redoubt_only")]
        if left_out:
            config.hook.pytest_deselected(items=left_out)
            items[:] = [item for item in items if item not in left_out]
    if hasattr(config, "workerinput"):
        items.sort(key=schedule)


def schedule(item):
    """The order of a parallel run, the same every time.

    Files are interleaved, so that tests that compute run beside tests that wait. The full tier's tests, which include
    all long ones, start first.
    """
    if item.path.name in SEQUENTIAL or LONGEST in item.name:
        return 0, item.path.name
    return 1 if item.get_closest_marker("full") else 2, zlib.crc32(item.nodeid.encode())


def pytest_runtest_setup(item):
    if item.get_closest_marker("root"):
        machine.require_root()


def pytest_terminal_summary(terminalreporter):
    """Names each skipped test. `cargo xtask test` repeats these lines at its end."""
    for report in sorted(terminalreporter.stats.get("skipped", []), key=lambda report: report.nodeid):
        terminalreporter.line(f"SKIPPED: {report.nodeid}: {report.longrepr[2].removeprefix('Skipped: ')}")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item, call):
    outcome = yield
    report = outcome.get_result()
    setattr(item, f"report_{report.when}", report)
    world = item.funcargs.get("world") if hasattr(item, "funcargs") else None
    if report.failed and world is not None and report.when == "call":
        report.sections.append(("servers", world.logs()))


@pytest.fixture
def world(request):
    world = harness.World(request.node.name)
    yield world
    failed = getattr(request.node, "report_call", None) is None or request.node.report_call.failed
    world.close(keep=failed)
