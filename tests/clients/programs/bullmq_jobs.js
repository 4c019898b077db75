// BullMQ: a producer and a worker.
const { Queue, Worker } = require('bullmq');
const { connect, pushOnce } = require('./over_ioredis');

require('./rows').run(
  (kind) => {
    const redis = connect(kind);
    const options = { prefix: '{bull}', connection: connect(kind, { maxRetriesPerRequest: null }) };
    // A job that the worker has fetched without a reply comes back when its lock expires.
    const times = { drainDelay: 1, lockDuration: 8000, stalledInterval: 2000 };
    new Worker('jobs', ({ data }) => pushOnce(redis, ...data), { ...options, ...times }).on('error', console.error);
    return new Queue('jobs', options).on('error', console.error);
  },
  (queue, key, value) => queue.add('push', [key, value], { jobId: `job-${value}` }),
);
