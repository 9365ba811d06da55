// Runs the commands of standard input through ioredis's Cluster or Sentinel client. See drivers.py.

import { createInterface } from 'node:readline';

import { load } from './harness.mjs';

const { Cluster, Redis } = await load('ioredis');
const [mode, ...ports] = process.argv.slice(2);
const nodes = ports.map((port) => ({ host: '127.0.0.1', port: Number(port) }));
const client = {
  cluster: () => new Cluster(nodes),
  cluster_replicas: () => new Cluster(nodes, { scaleReads: 'slave' }),
  sentinel: () => new Redis({ sentinels: nodes, name: 'mymaster' }),
  sentinel_replicas: () => new Redis({ sentinels: nodes, name: 'mymaster', role: 'slave' }),
}[mode]();
client.on('error', () => {});

for await (const line of createInterface({ input: process.stdin })) {
  const [name, ...words] = line.split(' ');
  const answer = await client.call(name.toLowerCase(), ...words).then(
    (reply) => (reply === null ? '_' : `+${reply}`),
    (error) => `-${error}`,
  );
  process.stdout.write(`${answer}\n`);
}
process.exit(0);
