// ioredis over TLS, with a client certificate and a user. run_tls.py starts the nodes.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import path from 'node:path';

import { key, load, main, test } from './harness.mjs';

const { Redis } = await load('ioredis');
const read = (name) => readFileSync(path.join(process.env.COMPAT_CERTIFICATES, name));
const tls = { ca: read('ca.crt'), cert: read('client.crt'), key: read('client.key') };
const clients = process.env.COMPAT_URLS.split(' ').map((url) => new Redis(url, { tls }));

test('a large value written on one node is read on all', async () => {
  const [name, value] = [key(), randomBytes(2 << 20)];
  assert.equal(await clients[0].set(name, value), 'OK');
  for (const client of clients) assert.ok(value.equals(await client.getBuffer(name)));
});

test('pipelines on all nodes at once lose no increment', async () => {
  const name = key();
  const commands = Array.from({ length: 200 }, () => ['incr', name]);
  const replies = await Promise.all(clients.map((client) => client.pipeline(commands).exec()));
  assert.deepEqual(replies.flat().filter(([error]) => error), []);
  assert.equal(await clients[1].get(name), '600');
});

test('a blocked client and a subscriber hear from another node', async () => {
  const [queue, channel] = [key('queue'), key('channel')];
  const popped = clients[1].blpop(queue, 0);
  await clients[2].subscribe(channel);
  const message = once(clients[2], 'message');
  await clients[0].pipeline().rpush(queue, 'job').publish(channel, 'hello').exec();
  assert.deepEqual(await popped, [queue, 'job']);
  assert.deepEqual(await message, [channel, 'hello']);
});

test('the keys of other users are denied', async () => {
  for (const client of clients) await assert.rejects(client.get('foreign'), /^ReplyError: NOPERM/);
});

await main();
