"""huey with its defaults. A worker takes a job by BRPOP."""

import ledger
import redis
from huey import RedisHuey

if ledger.SERVER:
    huey = RedisHuey("jobs", url=ledger.URL)
else:
    huey = RedisHuey("jobs", connection_pool=redis.Sentinel(ledger.SENTINELS).master_for("mymaster").connection_pool)

ledger.main(huey.task()(ledger.work), lambda: huey.create_consumer(workers=4).run())
