// Producers add jobs to a BullMQ queue, each one by one on its own connection. Workers then run them with a total
// concurrency of ten. See applications.py.
//
//     node jobs_bullmq.mjs QUEUE JOBS PRODUCERS PRODUCER_PORT [WORKER_PORT...]

import { createRequire } from 'node:module';

const { Queue, Worker } = createRequire(new URL('../target/compat/node/package.json', import.meta.url))('bullmq');

const CONCURRENCY = 10;
const [name, count, producerCount, producerPort, ...workerPorts] = process.argv.slice(2);
const jobs = Number(count);

// If the server runs under callgrind, the worker's default timers are slowed like the server's clock.
const slowdown = Number(process.env.CALLGRIND_SLOWDOWN ?? 0);
const timers = { drainDelay: 5 * slowdown, lockDuration: 3e4 * slowdown, stalledInterval: 3e4 * slowdown };
// A plain INFO crashes a node under valgrind 3.19, where rustix cannot find the page size.
const sendsInfo = !slowdown;
const { REDIS_USER: username, REDIS_PASSWORD: password } = process.env;

/** @param {string} port */
const at = (port) => ({
  connection: { host: '127.0.0.1', port: Number(port), username, password, enableReadyCheck: sendsInfo },
  skipVersionCheck: !sendsInfo,
});

/** @param {unknown[]} details */
function fail(...details) {
  console.error(details.find((one) => one instanceof Error));
  process.exit(1);
}

const producers = Array.from({ length: Number(producerCount) }, () => new Queue(name, at(producerPort)));
const workers = workerPorts.map((port, index) => {
  const concurrency = Math.ceil((CONCURRENCY - index) / workerPorts.length);
  return new Worker(name, async () => 1, { ...at(port), ...(slowdown ? timers : {}), concurrency, autorun: false });
});
const clients = [...producers, ...workers];
await Promise.all(clients.map((one) => one.on('error', fail).on('failed', fail).waitUntilReady()));

console.log('started');
await Promise.all(
  producers.map(async (queue, first) => {
    for (let number = first; number < jobs; number += producers.length) await queue.add('job', { number });
  }),
);
if (workers.length > 0) {
  const completed = new Set();
  await new Promise((resolve) => {
    for (const worker of workers) {
      worker.on('completed', (/** @type {{ id: string }} */ { id }) => {
        if (completed.has(id)) fail(new Error(`job ${id} ran twice`));
        if (completed.add(id).size === jobs) resolve(undefined);
      });
      worker.run().catch(fail);
    }
  });
}
console.log('finished');
await Promise.all(clients.map((one) => one.close()));
