// RAFT.ONCE from ioredis.
const crypto = require('node:crypto');
const { connect } = require('./over_ioredis');

const once = (redis) => {
  const name = crypto.randomUUID(); let sequence = 0;
  return (...command) => redis.call('RAFT.ONCE', name, ++sequence, ...command);
};

require('./rows').run((kind) => once(connect(kind)), (call, key, value) => call('RPUSH', key, value));
