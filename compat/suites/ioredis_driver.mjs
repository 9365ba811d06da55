// Runs the commands of standard input through ioredis's Cluster or Sentinel client. See drivers.py.

import { createInterface } from 'node:readline';

import { load } from './harness.mjs';

const { Cluster, Redis } = await load('ioredis');
const [mode, ...ports] = process.argv.slice(2);
const nodes = ports.map((port) => ({ host: '127.0.0.1', port: Number(port) }));
const client = mode === 'cluster' ? new Cluster(nodes) : new Redis({ sentinels: nodes, name: 'mymaster' });
client.on('error', () => {});

for await (const line of createInterface({ input: process.stdin })) {
  const [name, ...words] = JSON.parse(line);
  const answer = await client.call(name.toLowerCase(), ...words).then(
    (reply) => ({ reply }),
    (error) => ({ error: String(error) }),
  );
  process.stdout.write(`${JSON.stringify(answer)}\n`);
}
process.exit(0);
