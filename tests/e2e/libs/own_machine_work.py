"""`own_machine_work NAME` runs a library's jobs one at a time until the file `stop` exists, and goes on after errors.

The module `site_settings` says how to connect. NAME.sent lists the accepted jobs, and NAME.ran those that have run.
"""

import itertools
import sys
import time
import traceback
from pathlib import Path

import site_settings
from celery import Celery

app = Celery("own-machine")
app.config_from_object(site_settings, namespace="CELERY")


def note(file, job):
    with open(file, "a") as lines:
        lines.write(f"{job}\n")
    return job


@app.task(name="run")
def run(job):
    return note("celery.ran", job)


def celery(job):
    result = run.delay(job)
    note("celery.sent", job)
    assert result.get(timeout=site_settings.RESULT_TIMEOUT) == job


def rq(job):
    from rq import Queue

    result = Queue(connection=site_settings.rq_connection).enqueue("replay_jobs.run", job)
    note("rq.sent", job)
    deadline = time.monotonic() + site_settings.RESULT_TIMEOUT
    while result.return_value(refresh=True) != job:
        assert time.monotonic() < deadline, "no result"
        time.sleep(0.1)


def django_redis(job):
    from django.core.cache import cache

    cache.set(f"job-{job}", job, None)
    note("django_redis.sent", job)
    assert cache.get(f"job-{job}") == job


def main(name):
    if name == "rq_worker":
        from rq import Worker

        Worker(["default"], connection=site_settings.rq_connection).work()
        return
    for job in itertools.takewhile(lambda _: not Path("stop").exists(), itertools.count()):
        try:
            globals()[name](job)
            print("round done", flush=True)
        except Exception:
            traceback.print_exc()
        time.sleep(0.3)
    if name == "django_redis":
        from django.core.cache import cache

        for job in cache.get_many(cache.keys("job-*")).values():
            note("django_redis.ran", job)


if __name__ == "__main__":
    main(sys.argv[1])
