"""huey. A worker takes a job by BRPOP."""

import ledger
import redis
from huey import RedisHuey

# CI runs this queue. The default of 5 s would expire on a machine that stands still.
TIMEOUT_S = 60

if ledger.SERVER:
    huey = RedisHuey("jobs", url=f"{ledger.URL}?socket_timeout={TIMEOUT_S}")
else:
    master = redis.Sentinel(ledger.SENTINELS, socket_timeout=TIMEOUT_S).master_for("mymaster")
    huey = RedisHuey("jobs", connection_pool=master.connection_pool)

ledger.main(huey.task()(ledger.work), lambda: huey.create_consumer(workers=4).run())
