// Adds jobs to a BullMQ queue one by one, then works them off with a total concurrency of ten. See applications.py.
//
//     node jobs_bullmq.mjs QUEUE JOBS PRODUCER_PORT [WORKER_PORT...]

import { createRequire } from 'node:module';

const { Queue, Worker } = createRequire(new URL('../target/compat/node/package.json', import.meta.url))('bullmq');

const CONCURRENCY = 10;
const [name, count, producerPort, ...workerPorts] = process.argv.slice(2);
const jobs = Number(count);

/** @param {string} port */
const at = (port) => ({ connection: { host: '127.0.0.1', port: Number(port) } });

/** @param {unknown[]} details */
function fail(...details) {
  console.error(details.find((one) => one instanceof Error));
  process.exit(1);
}

const queue = new Queue(name, at(producerPort));
const workers = workerPorts.map((port, index) => {
  const concurrency = Math.ceil((CONCURRENCY - index) / workerPorts.length);
  return new Worker(name, async () => 1, { ...at(port), concurrency, autorun: false });
});
const clients = [queue, ...workers];
await Promise.all(clients.map((one) => one.on('error', fail).on('failed', fail).waitUntilReady()));

console.log('started');
for (let number = 0; number < jobs; number += 1) await queue.add('job', { number });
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
