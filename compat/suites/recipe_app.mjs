// A worker of BullMQ, or a producer that enqueues each line of its input. See recipe_queue.py.

import { existsSync, writeFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { runInNewContext } from 'node:vm';

import { load, pause } from './harness.mjs';

const bullmq = await load('bullmq');

// Only the worker's process fetches jobs. It recovers from errors sooner than by default.
class Worker extends bullmq.Worker {
  constructor(name, run, options) {
    const autorun = process.argv.includes('work');
    super(name, run, { ...options, autorun, runRetryDelay: 500, stalledInterval: 5000 });
  }
}

async function runJob({ data }) {
  for (; !existsSync('gate'); await pause(50)) writeFileSync('waiting', '');
  writeFileSync(data.number, '');
}

const queue = runInNewContext(`${process.env.RECIPE_CODE}; queue`, { Queue: bullmq.Queue, Worker, runJob, console });

for await (const number of createInterface({ input: process.stdin })) {
  console.log(await queue.add('job', { number }).then(() => '+', (error) => JSON.stringify(error.message)));
}
process.exit(0);
