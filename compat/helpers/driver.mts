// Runs the TypeScript helper for tests/system/compat/helpers/driver.rs, which describes the arguments and the lines.
// Every client has a key prefix.

import { createInterface } from 'node:readline';

import { Siblings, cart } from 'dynamo-siblings';
import { type IoRedis, type NodeRedis, OutcomeUnknownError, WrongTypeError } from 'dynamo-siblings';
import { Cluster, Redis } from 'ioredis';
import { createClient } from 'redis';

const keyPrefix = 'wishes:';

const union = (lists: string[][]): string[] => [...new Set(lists.flat())].sort();

async function connect(library: string, mode: string, port: number): Promise<IoRedis | NodeRedis> {
  const socket = { host: '127.0.0.1', port };
  const protocol = mode === 'resp2' ? 2 : 3;
  // The commands report the errors that matter.
  const ignore = (): void => {};
  if (library === 'node-redis') {
    return createClient({ socket, keyPrefix, RESP: protocol }).on('error', ignore).connect();
  }
  if (mode === 'cluster' || mode === 'pipelined') {
    return new Cluster([socket], { keyPrefix, enableAutoPipelining: mode === 'pipelined' }).on('error', ignore);
  }
  return new Redis({ ...socket, keyPrefix, protocol }).on('error', ignore);
}

async function runCart(verb: string, key: string, item: string): Promise<string[]> {
  const carts = new Siblings(client, cart.merge, { encode: cart.encode, decode: cart.decode });
  if (verb === 'cart-add') await carts.update(key, cart.add(item));
  if (verb === 'cart-remove') await carts.update(key, cart.remove(item));
  if (verb === 'cart-clear') await carts.update(key, cart.clear());
  if (verb !== 'cart-get') return [];
  const items = cart.items(await carts.get(key));
  return items;
}

async function run([retryMs, ttlMs, verb, fullKey, item]: string[]): Promise<string> {
  const options = { retryForMs: Number(retryMs), ttlMs: Number(ttlMs) || undefined };
  const wishes = new Siblings(client, union, options);
  const key = fullKey.slice(keyPrefix.length);
  if (process.argv[3] === 'pipelined') {
    // Concurrent calls share pipelines, and these keys have several nodes.
    await Promise.all(Array.from({ length: 30 }, (_, number) => wishes.update(`other:${number}`, () => ['item'])));
  }
  if (verb.startsWith('cart-')) return ['ok', ...(await runCart(verb, key, item.replaceAll('|', '\n')))].join(' ');
  if (verb === 'delete') {
    await wishes.delete(key);
    return 'ok';
  }
  const items = verb === 'get' ? await wishes.get(key) : await wishes.update(key, (old = []) => [...old, item]);
  return items === undefined ? 'missing' : ['ok', ...items].join(' ');
}

function describe(error: unknown): string {
  if (error instanceof WrongTypeError) return 'wrongtype';
  return error instanceof OutcomeUnknownError ? 'unknown' : `error ${JSON.stringify(String(error))}`;
}

const client = await connect(process.argv[2], process.argv[3], Number(process.argv[4]));
for await (const line of createInterface({ input: process.stdin })) {
  console.log(await run(line.split(' ')).catch(describe));
}
process.exit();
