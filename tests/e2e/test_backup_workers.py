"""Restores, copies and merges into a group whose Celery, RQ, Dramatiq, Sidekiq and BullMQ workers keep running."""

import os
import shutil
import subprocess
import sys
from collections import Counter

import pytest

from backup_support import RECOVERY, Archive, address
from group_shapes import Group
from harness import PRODUCT, wait_until
from machine import tool
from node_support import PASSWORD
from programs import LIBS
from test_backup_copy import copy
from test_lib_node import packages
from test_queues import Worker

pytestmark = [pytest.mark.redoubt_only, pytest.mark.full]
LIBRARIES = "celery", "rq", "dramatiq", "sidekiq", "bullmq"


class Application:
    """Each job notes its library and its argument, which it can do only if it has its data."""

    def __init__(self, world):
        self.world, self.notes, self.expected = world, world.dir / "notes", Counter()
        self.notes.touch()
        self.js = shutil.copytree(LIBS / "js", world.dir / "js")
        (self.js / "node_modules").symlink_to(packages("E2E_NODE") / "node_modules")

    def variables(self, url):
        return {"E2E_SERVER": url, "REDIS_URL": f"{url}/3", "E2E_NOTES": str(self.notes)}

    def work(self, url):
        for words in (
            ["celery", "-A", "noted_jobs", "worker", "--pool", "solo", "--without-mingle"],
            ["rq.cli", "worker", "--url", f"{url}/1", "--with-scheduler", "-w", "rq.worker.SimpleWorker"],
            ["dramatiq", "noted_jobs", "--processes", "1", "--threads", "2"],
        ):
            Worker(self.world, [sys.executable, "-m", *words], **self.variables(url))
        Worker(self.world, [tool("sidekiq"), "-r", "./noted_jobs.rb", "-c", "2"], **self.variables(url))
        Worker(self.world, ["node", "noted-jobs.mjs"], cwd=self.js, **self.variables(url))

    def queue(self, url, name, count, delay=0):
        texts = [f"{name}-{number}" for number in range(count)]
        for words in (
            [sys.executable, LIBS / "noted_jobs.py"], ["ruby", LIBS / "noted_jobs.rb"], ["node", "noted-jobs.mjs"],
        ):
            subprocess.run([*words, str(delay), *texts], cwd=self.js, env=os.environ | self.variables(url), check=True)
        if delay < RECOVERY:
            self.expected.update(f"{library} {text}" for library in LIBRARIES for text in texts)

    def assert_each_ran_once(self):
        def ran():
            found = Counter(self.notes.read_text().splitlines())
            if missing := self.expected - found:
                raise OSError(f"{missing.total()} jobs have not run, such as {sorted(missing)[:5]}")
            return found

        assert wait_until(ran, "every job has run", 2 * RECOVERY, 0.5) == self.expected


@pytest.mark.parametrize(("shape", "rq_prefix"), [("one", "shop"), ("shards", "rq")])
@pytest.mark.parametrize("way", ["restore", "restore --merge", "copy", "copy --merge"])
def test_each_waiting_job_runs_once_with_its_data(world, monkeypatch, way, shape, rq_prefix):
    monkeypatch.setenv("RQ_KEY_PREFIX", rq_prefix)
    source, application = world.server(PRODUCT), Application(world)
    target = Group(world, shape, shards=2).start().machines[0]
    old, new = f"redis://{address(source)}", f"redis://:{PASSWORD}@{address(target)}"
    application.work(new)
    # BullMQ's IDs on both sides must not meet.
    source.client(db=4).set("bull:notes:id", 1000)
    for db in range(len(LIBRARIES)):
        source.client(db=db).mset({f"session:{number}": "x" for number in range(3000)})
    application.queue(new, "first", 1)
    application.assert_each_ran_once()
    command, *options = way.split()
    if options:
        application.queue(new, "tomorrow", 2, delay=86_400)
    application.queue(old, "waiting", 15)
    application.queue(old, "scheduled", 4, delay=1)
    archive = Archive(world, source.dir / "dump.rdb")
    archive.environment["REDISCLI_AUTH"] = PASSWORD
    source.cmd("SAVE")

    def bring():
        return copy(old, target, *options) if command == "copy" else archive.restore(target, *options)

    bring()
    application.assert_each_ran_once()
    assert "0 keys." in bring()
    if command == "copy":
        application.queue(old, "late", 2)
        application.queue(old, "late-scheduled", 2, delay=1)
        copy(old, target, "--merge")
        application.assert_each_ran_once()
    # A job that had come twice would run before these.
    application.queue(new, "last", 2, delay=2)
    application.assert_each_ran_once()
