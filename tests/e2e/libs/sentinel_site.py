"""Publishes tasks and fills the cache for ever, and notes each write that was acknowledged.

No worker takes from the queue `kept`, so only the servers can lose one of its tasks.
"""

import itertools
import threading
import time

import django
from django.core.cache import cache
from marks import mark, note

WRITES = {
    "published": lambda number: mark.delay(number),
    "kept": lambda number: mark.apply_async((number,), queue="kept", ignore_result=True),
    "cached": lambda number: cache.set(f"page-{number}", number, None),
}


def repeat(name, write):
    # A restarted site must not use its numbers again.
    for number in itertools.count(int(time.monotonic() * 1000)):
        time.sleep(0.05)
        try:
            write(number)
        except Exception as error:
            print(name, number, repr(error))
        else:
            note(name, number, time.monotonic())


django.setup()
for pair in WRITES.items():
    threading.Thread(target=repeat, args=pair).start()
