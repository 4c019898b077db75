// The connections of the frameworks that are built on ioredis.
const crypto = require('node:crypto');
const Redis = require('ioredis');
const { nodes, timeout } = require('./rows');

exports.connect = (kind, further = {}) => {
  const options = { connectTimeout: timeout, socketTimeout: timeout, ...further };
  const client = kind === 'cluster'
    ? new Redis.Cluster(nodes(), { redisOptions: options, slotsRefreshTimeout: timeout })
    : new Redis({ ...nodes()[0], ...options });
  return client.on('error', (error) => console.error(`${kind}: ${error}`));
};

// Appends a value once, although ioredis sends unanswered commands again. So a doubled effect is the framework's.
// Unlike RAFT.ONCE this also works on the stock servers of the control.
const PUSH_ONCE = "if redis.call('SET', KEYS[2], 1, 'NX') then redis.call('RPUSH', KEYS[1], ARGV[1]) end";
exports.pushOnce = (redis, key, value) => redis.eval(PUSH_ONCE, 2, key, key + crypto.randomUUID(), value);
