// What the Node.js application suites share: the ports of the cluster, and the check that each job ran once.

import assert from 'node:assert/strict';

import { port } from './harness.mjs';

export const JOBS = 1000;
export const WORKERS = 4;
// Enough for a debug build on a busy machine.
export const TIMEOUT_MS = 300_000;

const ports = (process.env.COMPAT_PORTS ?? String(port)).split(' ').map(Number);

export const range = (count) => [...Array(count).keys()];

// Clients take the nodes in turn.
export const portOf = (number) => ports[number % ports.length];

// Rejects at the first error event. Both libraries report failed commands that way, and then wait forever.
export function firstError(emitters) {
  return new Promise((_, reject) => emitters.forEach((emitter) => emitter.on('error', reject)));
}

// `runs` has one `{ worker, job }` for each time that a job ran.
export function checkEachJobRanOnce(runs, jobs = JOBS) {
  const counts = Array(jobs).fill(0);
  for (const { job } of runs) counts[job] += 1;
  const wrong = range(jobs).filter((job) => counts[job] !== 1);
  assert.deepEqual(wrong.map((job) => `job ${job} ran ${counts[job]} times`), []);
  assert.equal(new Set(runs.map(({ worker }) => worker)).size, WORKERS, 'workers that ran jobs');
}
