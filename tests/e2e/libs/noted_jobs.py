"""A job of Celery, RQ and Dramatiq that appends its argument to the file E2E_NOTES.

Each library has its own database at E2E_SERVER. As a program, this file queues jobs:
noted_jobs.py SECONDS NOTE..., where each library puts its name before the notes.
"""

import os
import sys
from datetime import timedelta

import celery
import dramatiq
import redis
import rq
from dramatiq.brokers.redis import RedisBroker

SERVER = os.environ["E2E_SERVER"]
app = celery.Celery("noted", broker=f"{SERVER}/0")
dramatiq.set_broker(RedisBroker(url=f"{SERVER}/2"))


def note(text):
    with open(os.environ["E2E_NOTES"], "a") as file:
        file.write(f"{text}\n")


task = app.task(note, name="note")
actor = dramatiq.actor(note)

if __name__ == "__main__":
    delay, queue = int(sys.argv[1]), rq.Queue(connection=redis.from_url(f"{SERVER}/1"))
    for text in sys.argv[2:]:
        task.apply_async([f"celery {text}"], countdown=delay or None)
        actor.send_with_options(args=[f"dramatiq {text}"], delay=1000 * delay or None)
        if delay:
            queue.enqueue_in(timedelta(seconds=delay), "noted_jobs.note", f"rq {text}")
        else:
            queue.enqueue("noted_jobs.note", f"rq {text}")
