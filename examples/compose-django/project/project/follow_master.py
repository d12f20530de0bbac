"""Leaves a master that the sentinels have replaced.

A master that dies closes its connections, and every library then connects anew. One that is frozen or cut off closes nothing: who
waits for its answer waits until a time-out, and Celery's worker has none for its wait for tasks. So a thread listens to the
sentinels, and ends this process's connections to the old master when they name another one.
"""

import os
import socket
import threading
import time
from contextlib import suppress

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

# A master that is well sends its clients away itself, within 0.3 s, and answers them before.
COURTESY = 0.4
# Connecting imports modules and resolves names. A fork waits for that, or the child would inherit half of it.
CONNECTING = threading.Lock()
os.register_at_fork(before=CONNECTING.acquire, after_in_parent=CONNECTING.release, after_in_child=CONNECTING.release)


def follow_master(name, sentinels):
    """Begins to, in this process and in those that it forks."""
    def start():
        threading.Thread(target=listen, args=(name, sentinels), daemon=True, name="follow-master").start()
    os.register_at_fork(after_in_child=start)
    start()


def listen(name, sentinels):
    master = None
    while True:
        time.sleep(1)
        for host, port in sentinels:
            options = {"socket_timeout": 1, "socket_connect_timeout": 1, "retry": Retry(NoBackoff(), 0)}
            with CONNECTING:
                sentinel = redis.Redis(host, port, decode_responses=True, **options)
            with suppress(redis.RedisError, OSError), sentinel, sentinel.pubsub() as news:
                with CONNECTING:
                    news.subscribe("+switch-master")
                while True:
                    with CONNECTING:
                        now = sentinel.sentinel_get_master_addr_by_name(name)
                    if master and now and now != master:
                        time.sleep(COURTESY)
                        hang_up(master)
                    master = now or master
                    # The sentinel itself may be frozen, so it is asked now and then.
                    news.get_message(timeout=5)


def hang_up(address):
    """Ends this process's connections to the address, as if the other side had closed them."""
    for number in os.listdir("/proc/self/fd"):
        with suppress(OSError), socket.fromfd(int(number), socket.AF_INET, socket.SOCK_STREAM) as end:
            if end.getpeername()[:2] == address:
                end.shutdown(socket.SHUT_RDWR)
