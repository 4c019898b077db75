// redlock: two clients race to append a value unless it is there. Without mutual exclusion it is appended twice.
const Redlock = require('redlock');
const { connect, once } = require('./over_ioredis');

const racer = (redis) => {
  const [locks, call] = [new Redlock([redis], { retryCount: -1, retryDelay: 20, retryJitter: 10 }), once(redis)];
  return async (key, value) => {
    const lock = await locks.lock(`${key}:lock`, 10000);
    if ((await redis.lindex(key, -1)) !== value) await call('RPUSH', key, value);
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
