"""Libraries that subscribe without reading the confirmation, with default settings and the URL in E2E_REDIS_URL.

`subscriber_work NAME ROUNDS` prints a line for each round, and fails when a message is missing.
"""

import asyncio
import os
import sys
import time

import redis
from celery import Celery

URL = os.environ["E2E_REDIS_URL"]
PATIENCE = 60
BATCH = 200

app = Celery("subscriber_work", broker=URL, backend=URL)


@app.task(name="echo")
def echo(number: int) -> int:
    return number


def celery(rounds: int) -> None:
    """Each dropped result sends an UNSUBSCRIBE, and the next task's SUBSCRIBE follows them."""
    client = redis.from_url(URL, socket_timeout=PATIENCE)
    for number in range(rounds):
        results = [echo.delay(at) for at in range(BATCH)]
        keys = [app.backend.get_key_for_task(result.id) for result in results]
        # An idle worker answers soonest.
        while client.exists(*keys) < BATCH:
            time.sleep(0.05)
        results.clear()
        assert not app.backend.result_consumer.subscribed_to.intersection(keys)
        assert echo.delay(number).get(timeout=PATIENCE) == number
        print("round done", flush=True)


async def channels(rounds: int) -> None:
    """A consumer leaves many groups and joins another, to which a second layer then sends."""
    from channels_redis.pubsub import RedisPubSubChannelLayer

    layer, sender = (RedisPubSubChannelLayer(hosts=[URL]) for _ in range(2))
    member = await layer.new_channel()
    for number in range(rounds):
        for change in layer.group_add, layer.group_discard:
            for at in range(BATCH):
                await change(f"old-{at}", member)
        await layer.group_add(f"room-{number}", member)
        # Even on Redis, a message can overtake a SUBSCRIBE on another connection. These round trips prevent that.
        for _ in range(10):
            await sender.group_send("nobody", {"type": "news"})
        messages = [{"type": "news", "id": [number, at]} for at in range(5)]
        for message in messages:
            await sender.group_send(f"room-{number}", message)
        for message in messages:
            assert await asyncio.wait_for(layer.receive(member), PATIENCE) == message
        print("round done", flush=True)
    await layer.flush()
    await sender.flush()


if __name__ == "__main__":
    {"celery": celery, "channels": lambda rounds: asyncio.run(channels(rounds))}[sys.argv[1]](int(sys.argv[2]))
