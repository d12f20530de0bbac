"""A plugin of pytest for test-suites of others: writes what came of each test to E2E_SUITE_RESULTS, a line each.

E2E_SUITE_WITHOUT names modules that the suite shall not find, though they are installed. E2E_SUITE_VERSION is the version
that it shall read in INFO, so that it skips nothing. E2E_SUITE_PORTS, as `FROM:TO`, redirects a port that is fixed in the suite.
E2E_SUITE_LOCK names a file that is locked during each administrative command, and during each test whose name matches
E2E_SUITE_CALM. A test whose name contains E2E_SUITE_PATIENT waits at least half a second for a Pub/Sub message.
"""

import contextlib
import fcntl
import os
import re
import sys

import pytest

for name in filter(None, os.environ.get("E2E_SUITE_WITHOUT", "").split(",")):
    sys.modules[name] = None

_UNLOGGED = ("ACL", "CONFIG", "CLIENT KILL", "CLIENT PAUSE", "CLIENT UNPAUSE", "CLIENT UNBLOCK", "SAVE", "BG")
_results = {}
_locks = []


@contextlib.contextmanager
def _locked(is_needed):
    if _locks or not is_needed:
        yield
        return
    with open(os.environ["E2E_SUITE_LOCK"], "w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        _locks.append(file)
        try:
            yield
        finally:
            _locks.clear()
            # A forked worker may still have the file open.
            fcntl.flock(file, fcntl.LOCK_UN)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    calm = os.environ.get("E2E_SUITE_CALM")
    with _locked(calm and re.search(calm, item.nodeid.partition("[")[0])):
        return (yield)


@pytest.fixture(autouse=True)
def _patience(request, monkeypatch):
    if (name := os.environ.get("E2E_SUITE_PATIENT")) and name in request.node.nodeid:
        from redis.client import PubSub

        get_message = PubSub.get_message

        def patiently(self, ignore_subscribe_messages=False, timeout=0.0):
            return get_message(self, ignore_subscribe_messages, max(timeout, 0.5))

        monkeypatch.setattr(PubSub, "get_message", patiently)


def pytest_configure():
    import redis

    if version := os.environ.get("E2E_SUITE_VERSION"):
        info = redis.Redis.info
        redis.Redis.info = lambda *args, **options: info(*args, **options) | {"redis_version": version}
    if ports := os.environ.get("E2E_SUITE_PORTS"):
        (old, new), connection = map(int, ports.split(":")), redis.Connection.__init__

        def redirected(self, host="localhost", port=6379, **options):
            connection(self, *(("127.0.0.1", new) if port == old else (host, port)), **options)

        redis.Connection.__init__ = redirected
    if "E2E_SUITE_LOCK" in os.environ:
        execute = redis.Redis.execute_command

        def locked(self, *args, **options):
            with _locked(str(args[0]).startswith(_UNLOGGED)):
                return execute(self, *args, **options)

        redis.Redis.execute_command = locked


def pytest_runtest_logreport(report):
    worst = {"passed": 0, "skipped": 1, "failed": 2}
    outcome = "passed" if getattr(report, "wasxfail", None) is not None and not report.failed else report.outcome
    if report.when != "call" and outcome == "passed":
        return
    before = _results.get(report.nodeid)
    if before is None or worst[outcome] > worst[before[0]]:
        text = report.longreprtext.strip().splitlines() if report.failed else []
        errors = [line[2:].strip() for line in text if line.startswith("E ")]
        _results[report.nodeid] = (outcome, " ".join(errors[:2] or text[-1:])[:300])


def pytest_sessionfinish(session):
    with open(os.environ["E2E_SUITE_RESULTS"], "w") as file:
        for nodeid, (outcome, why) in _results.items():
            file.write(f"{nodeid}\t{outcome}\t{why}\n")
