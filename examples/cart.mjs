// A command line for the shopping cart of the sibling helper.
//
//     node examples/cart.mjs PORT KEY [add ITEM | remove ITEM]

import { createRequire } from 'node:module';

// Unlike `import`, this also finds packages through NODE_PATH.
const load = createRequire(import.meta.url);
const { createClient } = load('redis');
/** @type {typeof import('../clients/typescript/siblings.js')} */
const { Siblings, cart } = load('dynamo-siblings');

const [port, key, verb, item, ...rest] = process.argv.slice(2);
const makeChange = new Map(Object.entries({ add: cart.add, remove: cart.remove })).get(verb);
if (key === undefined || rest.length > 0 || (verb !== undefined && (!makeChange || item === undefined))) {
  console.error('usage: cart.mjs PORT KEY [add ITEM | remove ITEM]');
  process.exit(1);
}
const change = makeChange?.(item);
/** @type {(retries: number) => number | false} */
const reconnectStrategy = (retries) => retries < 60 && 1000;
const client = createClient({ socket: { host: '127.0.0.1', port: Number(port), reconnectStrategy } });
await client.on('error', (/** @type {Error} */ error) => console.error(`connection: ${error.message}`)).connect();
const carts = new Siblings(client, cart.merge, { encode: cart.encode, decode: cart.decode, retryForMs: 60_000 });
console.log(cart.items(await (change ? carts.update(key, change) : carts.get(key))).join(' '));
client.destroy();
