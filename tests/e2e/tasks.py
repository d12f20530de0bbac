"""A Celery worker and a site that publishes tasks, with the settings of examples/compose-django, beside the servers of a test."""

import time

from harness import ROOT, Timeout, wait_until
from network import sh
from programs import Aside

PROJECT = ROOT / "examples" / "compose-django" / "project"
WORK = ROOT / "tests" / "docker" / "work"
RATE = 20


class Tasks:
    """`settings` is example (those of the example) or plain (addresses, and all else as Celery has it)."""

    def __init__(self, world, group, settings):
        self.record = world.dir / "record"
        self.record.mkdir()
        urls = [f"sentinel://{s.ip}:{s.port}" for s in group.sentinels]
        environment = {
            "PYTHONPATH": f"{PROJECT}:{WORK}", "PYTHONUNBUFFERED": "1", "RECORD": str(self.record), "MASTER_NAME": group.name,
            "SENTINEL_URL": ",".join(f"{s.ip}:{s.port}" for s in group.sentinels),
            "CELERY_BROKER_URL": ";".join(urls), "CELERY_RESULT_BACKEND": ";".join(f"{url}/1" for url in urls),
            "DJANGO_SETTINGS_MODULE": "plain_settings" if settings == "plain" else "project.settings",
        }
        words = ["-m", "celery", "-A", "marks", "worker", "--concurrency", "2", "--loglevel", "INFO"]
        words += ["--without-mingle"] * (settings == "example")
        self.worker = Aside(words, world, "worker", **environment)
        wait_until(lambda: "ready." in self.worker.text(), "the worker is ready", 60)
        self.site = Aside([WORK / "marks.py", 0, RATE], world, "site", **environment)
        wait_until(self.ran, "the site has started, and its first task has run", 90)

    def _lines(self, name):
        path = self.record / name
        # The last line may be half-written.
        return [line.split() for line in path.read_text().split("\n")[:-1]] if path.exists() else []

    def ran(self):
        """When tasks ran, in order."""
        return sorted(float(at) for _, at in self._lines("ran"))

    def wait_work(self, since, timeout):
        """Waits until tasks have run for a second from `since` on."""
        def works():
            times = [at for at in self.ran() if at > since]
            return len(times) >= RATE and times[-1] - times[0] > 1
        try:
            wait_until(works, "the worker works", timeout, 0.1)
        except Timeout as error:
            raise Timeout(f"{error}; its log:\n{self.worker.text()[-6000:]}\nsockets:\n{sh('ss', '-tnpo')}") from None

    def longest_rest(self, since):
        """The longest time after `since` in which no task ran."""
        times = [since] + [at for at in self.ran() if at > since]
        return max((b - a for a, b in zip(times, times[1:])), default=float("inf"))
