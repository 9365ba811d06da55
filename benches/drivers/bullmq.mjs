// Polls or cleans the BullMQ queue that libraries.py has filled.
//
//     node bullmq.mjs status JOBS POLLS | clean JOBS

import { createRequire } from 'node:module';
import { text } from 'node:stream/consumers';

const { Queue } = createRequire(new URL('../../target/compat/node/package.json', import.meta.url))('bullmq');

// Without a limit, `clean` takes steps of this size too, but shows no progress.
const CLEAN_STEP = 10000;
const [jobs, polls] = process.argv.slice(3).map(Number);
const queue = new Queue('jobs', { connection: { url: process.env.REDIS_URL } });

/** @param {Error} error */
const report = (error) => console.log(`@error ${error.message}`);

async function pollStatus() {
  for (let poll = 0; poll < polls; poll++) {
    const state = await queue.getJobState(String(1 + Math.floor(((poll * 0.618034) % 1) * jobs)));
    const { waiting } = await queue.getJobCounts();
    console.log(state === 'waiting' && waiting === jobs ? '@done 1' : `@error a job is ${state}, and ${waiting} wait`);
  }
}

async function clean() {
  for (let left = jobs; left > 0; left -= CLEAN_STEP) {
    console.log(`@done ${(await queue.clean(0, CLEAN_STEP)).length}`);
  }
}

await queue.on('error', report).waitUntilReady();
console.log('@ready');
await text(process.stdin);
await (process.argv[2] === 'status' ? pollStatus() : clean()).catch(report);
await queue.close();
