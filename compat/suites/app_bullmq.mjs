// BullMQ. Its scripts append events to a stream beside their other keys, and QueueEvents follows it with XREAD.

import assert from 'node:assert/strict';

import { host, load, main, test, until } from './harness.mjs';
import { TIMEOUT_MS, WORKERS, checkEachJobRanOnce, firstError, portOf, range } from './jobs.mjs';

const { FlowProducer, Queue, QueueEvents, Worker } = await load('bullmq');

// Each job takes several long scripts, so there are fewer than in the other suites.
const JOBS = 60;

const at = (number) => ({ connection: { host, port: portOf(number) } });

// Runs `body` with a queue, its events, and workers that call `process(job, worker)`.
async function withQueue(name, process, body) {
  const queue = new Queue(name, at(WORKERS));
  const events = new QueueEvents(name, { ...at(WORKERS + 1), lastEventId: '0' });
  const workers = range(WORKERS).map((worker) => new Worker(name, (job) => process(job, worker), at(worker)));
  const all = [queue, events, ...workers];
  await Promise.all(all.map((one) => one.waitUntilReady()));
  await Promise.race([body(queue, events), firstError(all)]);
  await Promise.all(all.map((one) => one.close()));
}

test('every job runs exactly once, also with a delay', async () => {
  const runs = [];
  const process = async ({ data }, worker) => {
    runs.push({ worker, job: data.job });
    // With so few jobs, the quickest workers could otherwise take them all.
    await until(() => new Set(runs.map((run) => run.worker)).size === WORKERS, 'a job at each worker', TIMEOUT_MS / 2);
    return data.job;
  };
  await withQueue('jobs', process, async (queue, events) => {
    const reported = [];
    events.on('completed', ({ returnvalue }) => reported.push(Number(returnvalue)));
    for (const job of range(JOBS)) {
      await queue.add('job', { job }, job % 10 === 0 ? { delay: 20 } : {});
    }
    await until(() => reported.length >= JOBS, 'the completion of all jobs', TIMEOUT_MS / 2);
    const counts = await queue.getJobCounts('waiting', 'active', 'completed', 'failed', 'delayed');
    const { completed, ...others } = counts;
    assert.deepEqual([completed, Object.values(others).filter(Boolean)], [JOBS, []]);
    assert.deepEqual(reported.sort((a, b) => a - b), range(JOBS));
    checkEachJobRanOnce(runs, JOBS);
    assert.ok((await queue.trimEvents(10)) > JOBS, 'trimmed events');
  });
}, TIMEOUT_MS);

test('a job is retried until it succeeds or has no attempt left', async () => {
  const process = async ({ data, attemptsMade }) => {
    if (attemptsMade < data.failures) throw new Error('on purpose');
    return attemptsMade;
  };
  await withQueue('retries', process, async (queue, events) => {
    const options = { attempts: 3, backoff: { type: 'fixed', delay: 10 } };
    const finish = async (failures) => (await queue.add('job', { failures }, options)).waitUntilFinished(events);
    assert.equal(await finish(2), 2);
    await assert.rejects(finish(3), /on purpose/);
  });
}, TIMEOUT_MS);

test('a parent runs after its children, with their results', async () => {
  const process = async (job) => Object.values(await job.getChildrenValues()).reduce((a, b) => a + b, job.data.value);
  await withQueue('flows', process, async (_, events) => {
    const node = (value, children) => ({ name: 'sum', queueName: 'flows', data: { value }, children });
    const flows = new FlowProducer(at(0));
    const { job } = await flows.add(node(1, [node(10, [node(100), node(1000)]), node(10000)]));
    assert.equal(await job.waitUntilFinished(events), 11111);
    await flows.close();
  });
}, TIMEOUT_MS);

await main();
