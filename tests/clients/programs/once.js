// RAFT.ONCE from ioredis.
const { connect, once } = require('./over_ioredis');

require('./rows').run((kind) => once(connect(kind)), (call, key, value) => call('RPUSH', key, value));
