"""arq. Both the producer and the worker use WATCH and MULTI."""

import asyncio
import functools

import arq
import ledger
from arq.connections import RedisSettings

SETTINGS = RedisSettings.from_dsn(ledger.URL) if ledger.SERVER else RedisSettings(host=ledger.SENTINELS, sentinel=True)
loop = asyncio.new_event_loop()
asyncio.set_event_loop(loop)


async def work(_context, job):
    await asyncio.sleep(ledger.WORK_S)
    ledger.note("ran", job)


@functools.cache
def pool():
    return loop.run_until_complete(arq.create_pool(SETTINGS))


def send(job):
    # Like most programs, this one does not look whether it gets None, which means that the job's random id is taken.
    loop.run_until_complete(pool().enqueue_job("work", job))


def run_worker():
    # An unfinished job is run again 10 s after its timeout. A result would name its job, which would count as stuck.
    arq.Worker([work], redis_settings=SETTINGS, max_jobs=4, poll_delay=0.05, job_timeout=3, keep_result=0).run()


ledger.main(send, run_worker)
