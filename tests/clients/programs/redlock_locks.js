// redlock: two clients race to append a value unless it is there. Without mutual exclusion it is appended twice.
const Redlock = require('redlock');
const { connect, pushOnce } = require('./over_ioredis');

const racer = (redis) => {
  const locks = new Redlock([redis], { retryCount: -1, retryDelay: 20, retryJitter: 10 });
  return async (key, value) => {
    const lock = await locks.lock(`${key}:lock`, 10000);
    if ((await redis.lindex(key, -1)) !== value) await pushOnce(redis, key, value);
    await lock.unlock();
  };
};

require('./rows').run(
  (kind) => [racer(connect(kind)), racer(connect(kind))],
  async (racers, key, value) => {
    const failed = (await Promise.allSettled(racers.map((race) => race(key, value)))).find(({ reason }) => reason);
    if (failed) throw failed.reason;
  },
);
