"""arq's producer and worker with default settings, in rounds until the file `stop` exists.

arq takes a null EXEC to mean that a job is already queued, so it drops that job without an error.
"""

import asyncio
import os
from pathlib import Path

from arq import Worker, create_pool
from arq.connections import RedisSettings

PATIENCE, AT_ONCE = 120, 8
ran: list[int] = []


async def note(_context: dict, number: int) -> None:
    ran.append(number)


async def main() -> None:
    settings = RedisSettings.from_dsn(os.environ["E2E_REDIS_URL"] + "/7")
    pool, count = await create_pool(settings), 0
    worker = asyncio.create_task(Worker([note], redis_settings=settings, handle_signals=False).async_run())

    async def catch_up(backlog: int) -> None:
        async with asyncio.timeout(PATIENCE):
            while len(ran) < count - backlog:
                assert not worker.done(), worker.exception()
                await asyncio.sleep(0.02)

    while not Path("stop").exists():
        assert all(await asyncio.gather(*(pool.enqueue_job("note", count + at) for at in range(AT_ONCE))))
        count += AT_ONCE
        await catch_up(50 * AT_ONCE)
        print("round done", flush=True)
    await catch_up(0)
    assert sorted(ran) == list(range(count))


asyncio.run(main())
