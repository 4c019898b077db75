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

// Returns a function that executes a command once, although ioredis sends unanswered commands again.
exports.once = (redis) => {
  const name = crypto.randomUUID(); let sequence = 0;
  return (...command) => redis.call('RAFT.ONCE', name, ++sequence, ...command);
};
