// Bottleneck, a rate limiter. Four limiters share one limit through scripts over eight keys, and through messages.

import assert from 'node:assert/strict';

import { host, load, main, pause, test, until } from './harness.mjs';
import { JOBS, TIMEOUT_MS, WORKERS, checkEachJobRanOnce, firstError, portOf, range } from './jobs.mjs';

const { default: Bottleneck } = await load('bottleneck');

// Fewer than the workers, so that they compete.
const MAX_CONCURRENT = 3;

// A limiter that is a second late is marked as last seen in 1970, and then removed. It would register again on the error
// `UNKNOWN_CLIENT`, but does not recognise it behind the `ERR` that Redis 7 adds. This timeout removes no limiter.
const CLIENT_TIMEOUT_MS = 2 * Date.now();

async function runJobs(limiters) {
  const runs = [];
  let running = 0;
  let peak = 0;
  const run = async (worker, job) => {
    runs.push({ worker, job });
    running += 1;
    peak = Math.max(peak, running);
    await pause(2);
    running -= 1;
  };
  await Promise.all(limiters.map((limiter) => limiter.ready()));
  await Promise.all(range(JOBS).map((job) => limiters[job % WORKERS].schedule(run, job % WORKERS, job)));
  checkEachJobRanOnce(runs);
  assert.ok(peak <= MAX_CONCURRENT, `${peak} jobs ran at once`);
  await until(async () => (await limiters[0].running()) === 0, 'the release of all jobs');
  assert.equal(await limiters[0].done(), JOBS);
}

test('every job runs exactly once, within the shared limit', async () => {
  const limiters = range(WORKERS).map(
    (number) =>
      new Bottleneck({
        id: 'jobs',
        maxConcurrent: MAX_CONCURRENT,
        clientTimeout: CLIENT_TIMEOUT_MS,
        datastore: 'ioredis',
        clientOptions: { host, port: portOf(number) },
      }),
  );
  await Promise.race([runJobs(limiters), firstError(limiters)]);
}, TIMEOUT_MS);

await main();
