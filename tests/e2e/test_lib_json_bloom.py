"""The JSON and Bloom tests of redis-py and of fakeredis, as their packages ship them, on the client port of a group."""

import os
import re
import subprocess
import sys

import pytest

from group_shapes import Group
from programs import LIBS

pytestmark = [pytest.mark.full, pytest.mark.redoubt_only]

# The tests that fail, each with the reason.
KNOWN = {
    "test_create_cf": "cuckoo filters are missing",
    "test_cf_scandump_and_loadchunk": "cuckoo filters are missing",
    "tests/test_bloom.py::test_bf_reserve": "it ends with a cuckoo filter",
    "test_numpowby_integer_overflow": "it expects a failed write to keep its earlier changes",
    "test_fpha_out_of_range": "the error names the column before the one that Redis names",
}
# These expect another error from a JSON.MSET across slots, and so hide ours.
KNOWN_WITH_SHARDS = ("test_json_mset_new_key_must_be_at_root", "test_set_does_not_replace_other_types")
ACROSS_SLOTS = "CROSSSLOT|ClusterCrossSlotError"


def start(world, shape):
    """The suites cannot log in. With shards, their databases are spread."""
    group = Group(world, shape, *["--spread", "0,2"] * (shape == "shards"), shards=2)
    for machine in group.machines:
        machine.password = None
    return group.start().machines[0]


def is_known(shape, test, why):
    name = test.partition("[")[0]
    is_across_slots = re.search(ACROSS_SLOTS, why) or name.endswith(KNOWN_WITH_SHARDS)
    return name.endswith(tuple(KNOWN)) or (shape == "shards" and is_across_slots)


def check(world, shape, python, sources, arguments, at_least, **variables):
    results = world.dir / "results.tsv"
    variables |= {"PYTHONPATH": f"{LIBS}:{sources}", "E2E_SUITE_RESULTS": str(results), "E2E_SUITE_VERSION": "8.8.0"}
    words = [python, "-m", "pytest", "-q", "-p", "no:cacheprovider", "-p", "suite_plugin", "--tb=short", *arguments]
    done = subprocess.run(words, cwd=sources, env=os.environ | variables, capture_output=True, text=True, timeout=900)
    assert done.returncode in (0, 1), done.stdout[-4000:] + done.stderr[-2000:]
    rows = [line.split("\t") for line in results.read_text().splitlines()]
    counts = {outcome: sum(row[1] == outcome for row in rows) for outcome in ("passed", "skipped", "failed")}
    print(counts)
    new = [f"{test}: {why}" for test, outcome, why in rows if outcome == "failed" and not is_known(shape, test, why)]
    assert not new, "\n".join(new)
    assert counts["passed"] >= at_least, counts


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("shape", ["three", "shards"])
def test_redis_py(world, shape, protocol):
    machine = start(world, shape)
    url = f"redis://{machine.ip}:{machine.port}/0"
    files = [f"tests/{folder}test_{name}.py" for folder in ("", "test_asyncio/") for name in ("json", "bloom")]
    options = ["--redis-url", url, "--redis-mod-url", url, f"--protocol={protocol}", "-k", "test_json.py or test_bf_"]
    # One test makes thousands of round trips, which exceed the suite's 30 s on a busy host.
    options.append("--timeout=600")
    at_least = {"three": 154, "shards": 150}[shape]
    check(world, shape, sys.executable, os.environ["E2E_REDIS_PY"], [*options, *files], at_least)


@pytest.mark.parametrize("shape", ["three", "shards"])
def test_fakeredis(world, shape):
    machine = start(world, shape)
    arguments = ["-m", "real", "-k", "test_json or test_bloomfilter", "test/test_stack"]
    python, sources = os.environ["E2E_FAKEREDIS_PYTHON"], os.environ["E2E_FAKEREDIS"]
    at_least = {"three": 259, "shards": 229}[shape]
    check(world, shape, python, sources, arguments, at_least, E2E_SUITE_PORTS=f"6390:{machine.port}")
