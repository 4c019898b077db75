// socket.io with its Redis adapter: one server broadcasts, and a client of another server acknowledges.
const events = require('node:events');
const { createServer } = require('node:http');
const { createAdapter } = require('@socket.io/redis-adapter');
const { Server } = require('socket.io');
const { io } = require('socket.io-client');
const { connect, pushOnce } = require('./over_ioredis');
const { run, timeout } = require('./rows');

const BROADCAST_LOST_MS = 6000;

async function serve(kind) {
  const [http, subscriber] = [createServer(), connect(kind)];
  const server = new Server(http, { adapter: createAdapter(connect(kind), subscriber) });
  // A subscriber sends nothing by itself, and would not notice a node that falls silent.
  // Before it is ready, a SUBSCRIBE would make ioredis refuse its own INFO.
  setInterval(() => subscriber.status === 'ready' && subscriber.subscribe('alive').catch(console.error), timeout / 2);
  await events.once(http.listen(0, '127.0.0.1'), 'listening');
  return server;
}

process.on('unhandledRejection', console.error);
run(
  async (kind) => {
    const [sender, receiver, redis] = [await serve(kind), await serve(kind), connect(kind)];
    const client = io(`http://127.0.0.1:${receiver.httpServer.address().port}`);
    const arrivals = new events.EventEmitter();
    client.on('push', (key, value) => pushOnce(redis, key, value).then(() => arrivals.emit(value)));
    await new Promise((resolve) => client.once('connect', resolve));
    // A broadcast is lost until the receiver has subscribed.
    const probes = setInterval(() => sender.emit('probe'), 100);
    await new Promise((resolve) => client.once('probe', resolve));
    clearInterval(probes);
    return { sender, arrivals };
  },
  ({ sender, arrivals }, key, value) => {
    sender.emit('push', key, value);
    return events.once(arrivals, value, { signal: AbortSignal.timeout(BROADCAST_LOST_MS) });
  },
);
