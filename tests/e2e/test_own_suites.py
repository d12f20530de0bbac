"""The suites of Celery, kombu, django-redis and redis-py, on port 6379 of a group whose master keeps being killed.

No test is run twice: the plugin that the suites' `flaky` marks need is not installed. libs/failovers_known.tsv has the
expected failures. `cargo xtask e2e test_own_suites --against redis` shows which of them Redis has too.

No master is killed during commands like CONFIG SET or CLIENT KILL, since a failover would close their connection.
"""

import fnmatch
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from harness import PRODUCT
from machine import unshare
from programs import LIBS

pytestmark = [pytest.mark.full, pytest.mark.suites]


class Suite(NamedTuple):
    sources: str
    arguments: list
    at_least: int
    # Tests during which no master is killed. They allow less time than a failover takes, or read a node's own state.
    calm: str = ""
    variables: dict = {}


# These need another backend than Redis.
OTHER_BACKENDS = [f"--ignore=t/integration/test_{name}backend.py" for name in ("", "cache_", "database_")]
REDIS_PY = ["commands", "function", "hash", "keyspace_notifications", "lock", "pipeline", "pubsub", "scripting"]
SUITES = {
    "celery": Suite(
        "E2E_CELERY", ["-p", "celery.contrib.pytest", "t/integration", *OTHER_BACKENDS], 392,
        variables={"TEST_BROKER": "redis://"},
    ),
    "kombu": Suite(
        "E2E_KOMBU", ["t/integration/test_redis.py", "t/integration/test_redis_brpop_qos.py"], 129, "HealthCheck",
    ),
    "django-redis": Suite(
        "E2E_DJANGO_REDIS", ["-k", "not sentinel and not usock"], 1507, "::test_.*(ttl|expire|timeout|touch)",
    ),
    "redis-py": Suite(
        "E2E_REDIS_PY", ["-m", "not onlycluster and not redismod", *(f"tests/test_{name}.py" for name in REDIS_PY)],
        900,
        "test_(hotkeys|slowlog|latency|acl_log)|TestLock::.*(timeout|extend|reacquire|release_lock_error)|TestSubkey",
        # The suite skips the commands of Redis 8 unless it reads that version. Its tests of subkeys give
        # a SUBSCRIBE 10 ms, and take a later confirmation for a missing event.
        {"E2E_SUITE_VERSION": "8.8.0", "E2E_SUITE_PATIENT": "TestSubkeyNotifications"},
    ),
}


def is_known(suite, shape, test):
    lines = (LIBS / "failovers_known.tsv").read_text().splitlines()
    rows = [line.split("\t") for line in lines if not line.startswith("#")]
    assert all(len(row) == 4 and row[3] for row in rows), rows
    name = test.partition("[")[0].rpartition("::")[2]
    return any(row[0] == suite and shape in row[1].split(",") and fnmatch.fnmatchcase(name, row[2]) for row in rows)


@pytest.mark.parametrize("shape", ["redis"] if PRODUCT == "redis" else ["three", "shards"])
@pytest.mark.parametrize("name", SUITES)
def test_the_suite_passes_through_failovers(world, name, shape):
    suite, python = SUITES[name], Path(os.environ["E2E_SUITES_PYTHON"])
    sources, results, log = os.environ[suite.sources], world.dir / "results.tsv", world.dir / "suite.log"
    variables = suite.variables | {
        "E2E_SUITE_RESULTS": str(results), "PYTHONPATH": f"{LIBS}:{sources}", "TMPDIR": str(world.dir),
        "PATH": f"{python.parent}:{os.environ['PATH']}", "E2E_RUNS": str(world.dir),
        "E2E_SUITE_LOCK": str(world.dir / "lock"), "E2E_SUITE_CALM": suite.calm,
    }
    words = [*unshare("--net"), sys.executable, f"{LIBS}/suite_through_failovers.py", shape, sources, python]
    words += ["-m", "pytest", "-v", "-p", "no:cacheprovider", "-p", "suite_plugin", "--tb=native", "--timeout=300"]
    # The suites' own options ask for plugins that are not installed.
    words += ["-o", "addopts="]
    with open(log, "wb") as output:
        done = subprocess.run(
            [*words, *suite.arguments], env=os.environ | variables, stdin=subprocess.DEVNULL, stdout=output,
            stderr=output, timeout=3600,
        )
    printed = log.read_text(errors="replace")
    assert done.returncode == 0, printed[-6000:]
    rows = [line.split("\t") for line in results.read_text().splitlines()]
    counts = {outcome: sum(row[1] == outcome for row in rows) for outcome in ("passed", "skipped", "failed")}
    counts["kills"] = int(re.findall(r"^kills: (\d+)$", printed, re.M)[-1])
    print(counts)
    new = [f"{test}: {why}" for test, outcome, why in rows if outcome == "failed" and not is_known(name, shape, test)]
    assert not new, "\n".join(new)
    assert shape == "redis" or (counts["passed"] >= suite.at_least and counts["kills"] >= 10), counts
