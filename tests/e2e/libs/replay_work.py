"""Work for several libraries, each with a plain URL from E2E_REDIS_URL and its default settings.

`replay_work NAME` runs one of them in rounds until the file `stop` exists. It checks that nothing was lost or doubled,
and prints a line for each round. Any exception ends it. Jobs report to files, so the check does not rely on the server.
"""

import asyncio
import itertools
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import redis
from celery import Celery, chord

URL = os.environ["E2E_REDIS_URL"]
PATIENCE = 120


def url(database: int) -> str:
    """Each library has a database of its own, unless E2E_REDIS_PATH names one for all."""
    return URL + os.environ.get("E2E_REDIS_PATH", f"/{database}")


app = Celery("replay", broker=url(1), backend=url(1))


def note(library: str, job: int) -> int:
    with open(f"{library}.ran", "a") as ran:
        ran.write(f"{job}\n")
    return job


def check_each_ran_once(library: str, count: int) -> None:
    assert sorted(map(int, Path(f"{library}.ran").read_text().split())) == list(range(count))


def rounds() -> Iterator[int]:
    for number in itertools.count():
        if Path("stop").exists():
            return
        yield number
        print("round done", flush=True)
        time.sleep(0.01)


@app.task(name="part")
def part(job: int) -> int:
    return note("celery", job)


@app.task(name="total")
def total(jobs: list[int], job: int) -> int:
    return sum(jobs) + note("celery", job)


def celery() -> None:
    count = 0
    for _ in rounds():
        jobs = range(count, count + 4)
        assert chord(part.s(job) for job in jobs[:3])(total.s(jobs[3])).get(timeout=PATIENCE) == sum(jobs)
        count += 4
    check_each_ran_once("celery", count)


def rq() -> None:
    from rq import Queue

    queue, count = Queue(connection=redis.from_url(url(2))), 0
    for _ in rounds():
        first = queue.enqueue("replay_jobs.run", count)
        second = queue.enqueue("replay_jobs.run", count + 1, depends_on=first)
        deadline = time.monotonic() + PATIENCE
        while second.return_value(refresh=True) != count + 1:
            assert time.monotonic() < deadline, (first.get_status(), second.get_status())
            time.sleep(0.02)
        count += 2
    check_each_ran_once("rq", count)


def django_redis() -> None:
    from django.conf import settings
    from django.core.cache import caches

    settings.configure(CACHES={"default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": url(3)}})
    cache = caches["default"]
    cache.set("count", 0, None)
    for number in rounds():
        assert cache.incr("count") == number + 1
        assert cache.add("page", number) and not cache.add("page", -1)
        assert cache.get("page") == number and cache.delete("page")


def channels() -> None:
    from channels_redis.core import RedisChannelLayer
    from channels_redis.pubsub import RedisPubSubChannelLayer

    async def work() -> None:
        members = []
        for layer in (RedisChannelLayer(hosts=[url(4)]), RedisPubSubChannelLayer(hosts=[url(4)])):
            members.append((layer, await layer.new_channel()))
            await layer.group_add("room", members[-1][1])
        # The second layer does not wait for its subscriptions to be confirmed.
        while len(redis.from_url(URL).pubsub_channels("asgi*")) < 2:
            await asyncio.sleep(0.02)
        for number in rounds():
            for layer, member in members:
                for at in range(3):
                    await layer.group_send("room", {"type": "news", "id": [number, at]})
                for at in range(3):
                    assert (await asyncio.wait_for(layer.receive(member), PATIENCE))["id"] == [number, at]

    asyncio.run(work())


def locks() -> None:
    client, inside, errors = redis.from_url(url(5)), threading.Lock(), []

    def enter() -> None:
        try:
            with client.lock("lock", sleep=0.005):
                assert inside.acquire(blocking=False), "two holders"
                client.incr("entries")
                inside.release()
        except Exception as error:
            errors.append(error)

    for number in rounds():
        threads = [threading.Thread(target=enter) for _ in range(3)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert not errors and int(client.get("entries")) == 3 * (number + 1), errors


WORK: dict[str, Callable[[], None]] = {work.__name__: work for work in (celery, rq, django_redis, channels, locks)}

if __name__ == "__main__":
    WORK[sys.argv[1]]()
