"""Redis's own test-suite, as Debian's source package of redis-server ships it, against Redoubt.

What does not pass stands with its reason in libs/redis_suite_known.tsv, and a row that is no longer needed fails.
Each unit runs with one thread and with the default number. The short units run in the full tier; all of them, and the suites
of Sentinel and Cluster, by `cargo xtask e2e suite-full`.
"""

import fnmatch
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

import harness
from machine import unshare

pytestmark = pytest.mark.full

KNOWN = Path(__file__).resolve().parent / "libs" / "redis_suite_known.tsv"
FULL = os.environ.get("E2E_SUITE_FULL") == "1"
PROGRAMS = ["redis-server", "redis-sentinel", "redis-cli", "redis-benchmark", "redis-check-aof", "redis-check-rdb"]
# Stands in the list for a unit that a failure outside its tests ends.
NO_END = "(comes to no end)"
# Reasons that start so are races in the test itself.
MAY_PASS = ("varies: ", "threads: ")
COLOURS = re.compile(r"\x1b\[[0-9;]*m")

# Units of a few seconds.
QUICK = [
    "unit/protocol", "unit/keyspace", "unit/scan", "unit/info", "unit/type/incr", "unit/type/hash", "unit/type/stream-cgroups",
    "unit/sort", "unit/expire", "unit/multi", "unit/acl", "unit/acl-v2", "unit/pubsub", "unit/pubsubshard", "unit/scripting",
    "unit/functions", "unit/introspection-2", "unit/bitfield", "unit/tracking", "unit/slowlog",
]
# These send on several connections without waiting, and count on an order that only one thread keeps.
RACING = [
    "unit/protocol", "unit/info", "unit/type/stream-cgroups", "unit/multi", "unit/acl", "unit/pubsub",
    "unit/pubsubshard", "unit/scripting", "unit/functions", "unit/tracking", "unit/slowlog",
]


def sources():
    path = os.environ.get("E2E_REDIS_SUITE")
    assert path and Path(path, "runtest").is_file(), "E2E_REDIS_SUITE names no suite: run the tests with `cargo xtask e2e`"
    return Path(path)


def units():
    """Every unit of the suite, in its own order."""
    path = os.environ.get("E2E_REDIS_SUITE")
    if not path:
        return QUICK
    text = Path(path, "tests", "test_helper.tcl").read_text()
    return re.search(r"set ::all_tests \{(.*?)\}", text, re.S)[1].split()


def known(unit, is_threaded=True):
    """Patterns of tests that fail in this unit, with their reasons."""
    rows = [line.split("\t") for line in KNOWN.read_text().splitlines() if line and not line.startswith("#")]
    assert all(len(row) == 3 and row[2] for row in rows), rows
    other_mode = "one thread: " if is_threaded else "threads: "
    return {row[1]: row[2] for row in rows if row[0] == unit and not row[2].startswith(other_mode)}


def run(world, program, *arguments, timeout):
    """Runs one of the suite's programs on a copy, alone in namespaces of its own: its servers have their usual ports, and
    none of them outlives it. Returns what it printed."""
    suite = world.dir / "suite"
    shutil.copytree(sources(), suite)
    (suite / "src").mkdir(exist_ok=True)
    for name in PROGRAMS:
        found = shutil.which(name) if harness.PRODUCT == "redis" else harness.redoubt_binary()
        (suite / "src" / name).symlink_to(found)
    # Some tests give the server only 200 ms, so the suite goes before the tests that run beside it.
    words = ["nice", "-n", "-15"] if os.geteuid() == 0 else []
    words += unshare("--net", "--pid", "--fork", "--mount-proc", "--kill-child")
    # Servers have unix sockets in the folder; the name of one may have 107 bytes. So it has a short name there.
    words += ["sh", "-c", 'ip link set lo up && mount --bind . /mnt && cd /mnt && exec "$@"', "sh", f"./{program}", *arguments]
    log = world.dir / "log"
    with open(log, "wb") as out:
        subprocess.run(words, cwd=suite, stdout=out, stderr=out, stdin=subprocess.DEVNULL, timeout=timeout)
    return COLOURS.sub("", log.read_text(errors="replace"))


def unexpected(unit, passed, failed, is_threaded=True):
    """The tests that failed and are not known to, and the rows whose tests all passed."""
    patterns = known(unit, is_threaded)
    listed = {name: [p for p in patterns if matches(name, p)] for name in {*passed, *failed}}
    print(f"{unit}: {len(passed)} passed, {len(failed)} failed")
    stale = {p for name in passed for p in listed[name]} - {p for name in failed for p in listed[name]}
    stale = sorted(p for p in stale if not patterns[p].startswith(MAY_PASS) and harness.PRODUCT != "redis")
    new = [f"{unit}: {name}: {why}" for name, why in failed.items() if not listed[name]]
    return new + [f"{unit}: {pattern}: passes, so remove its row" for pattern in stale]


def judge(new, text):
    assert not new, f"{len(new)} results differ from {KNOWN.name}:\n" + "\n".join(new)
    assert "OK" in text or "[ok]" in text, f"no test passed:\n{text[-3000:]}"


def matches(name, pattern):
    """As a shell's patterns, with `*` alone: names hold brackets and question marks of their own."""
    return fnmatch.fnmatchcase(name, re.sub(r"([\[?])", r"[\1]", pattern))


def runs():
    for unit in units() if FULL else QUICK:
        yield pytest.param(unit, False, id=f"{unit}-one-thread")
        if FULL or unit not in RACING:
            yield pytest.param(unit, True, id=f"{unit}-default-threads")


@pytest.mark.parametrize(("unit", "is_threaded"), list(runs()))
def test_unit(world, unit, is_threaded):
    hanging = [test for test, why in known(unit, is_threaded).items() if why.startswith("hangs: ")]
    skipped = [word for test in hanging for word in ("--skiptest", test)]
    threads = ["--config", "threads", "1"] if harness.PRODUCT == "redoubt" and not is_threaded else []
    words = ["--clients", "1", "--durable", "--single", unit, "--timeout", "240", *threads, *skipped]
    text = run(world, "runtest", *words, timeout=600)
    # At the end the runner lists all failures once more.
    text = text.split("\n*** [err]")[0]
    passed = re.findall(r"^\[ok\]: (.*) \(\d+ ms\)$", text, re.M)
    failed = dict(re.findall(rf"^\[err\]: (.*?)(?: in tests/{unit}\.tcl)?\n(.*)$", text, re.M))
    if f"done]: {unit} " in text:
        passed.append(NO_END)
    else:
        failed[NO_END] = text[-3000:]
    judge(unexpected(unit, passed, failed, is_threaded), text)


@pytest.mark.skipif(not FULL, reason="takes many minutes: cargo xtask e2e suite-full")
@pytest.mark.parametrize(("program", "reboots"), [("sentinel", False), ("sentinel", True), ("cluster", False)])
def test_instances(world, program, reboots):
    """The suites that start a handful of servers and end some of them. After a failure they go on with the next file."""
    files = sorted(path.stem for path in (sources() / "tests" / program / "tests").glob("*.tcl"))
    # Its master hands over on SIGTERM and comes back as a replica, which is still loading when the next file would begin.
    files = [name for name in files if (name == "12-master-reboot") == reboots]
    hanging = [name for name in files if any(why.startswith("hangs: ") for why in known(f"{program}/{name}").values())]
    chosen = [word for name in files if name not in hanging for word in ("--single", name)]
    text = run(world, f"runtest-{program}", "--dont-clean", *chosen, timeout=3600)
    new = []
    for part in text.split("Testing unit: ")[1:]:
        unit = f"{program}/{part.split('.tcl')[0]}"
        results = re.findall(r"^\d\d:\d\d:\d\d> (.*?): (?:\S* )*?(OK|FAILED: .*)$", part, re.M)
        failed = {name: why for name, why in results if why != "OK"}
        new += unexpected(unit, [name for name, why in results if why == "OK"], failed)
    judge(new, text)
