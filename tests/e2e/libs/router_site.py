"""A site with Django's cache, django-redis and Celery, configured with nothing but the URL in E2E_REDIS_URL.

As a program it uses all three in rounds, and prints how each ended.
"""

import itertools
import os
import time

from celery import Celery, chord, group
from django.conf import settings
from django.core.cache import caches

URL = os.environ["E2E_REDIS_URL"]
app = Celery("site", broker=f"{URL}/1", backend=f"{URL}/1")
settings.configure(
    CACHES={
        "default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": f"{URL}/0"},
        "django-redis": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": f"{URL}/0"},
    }
)


@app.task(name="square")
def square(number):
    return number * number


@app.task(name="total")
def total(numbers):
    return sum(numbers)


def use_caches(number):
    for cache in caches.all():
        values = {f"page:{at}": number + at for at in range(8)}
        cache.set_many(values)
        assert cache.get_many([*values, "missing"]) == values
        assert cache.incr("page:0") == number + 1
        assert cache.touch("page:1") and not cache.add("page:1", 0)
        cache.delete_many(["page:2", "page:3"])
        assert len(cache.get_many(values)) == 6
    cache = caches["django-redis"]
    with cache.lock(f"lock:{number}"):
        cache.delete_pattern("page:*")
    assert cache.keys("page:*") == []
    # This must spare the tasks in database 1.
    caches["default"].clear()


def play(number):
    squares = group(square.s(n) for n in (number, 2, 3))()
    summed = chord(square.s(n) for n in (number, 2, 3))(total.s())
    use_caches(number)
    # A crash may lose a task. Without this limit the round would wait for it forever.
    assert squares.get(timeout=10) == [number**2, 4, 9]
    assert summed.get(timeout=10) == number**2 + 13


if __name__ == "__main__":
    for number in itertools.count():
        try:
            play(number)
            print("round done")
        except Exception as error:
            print(f"round failed: {error!r}")
        time.sleep(0.05)
