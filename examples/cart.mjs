// A shopping cart on the sibling helper. README.md describes the format.
//
//     node examples/cart.mjs PORT KEY [add ITEM | remove ITEM]

import { randomBytes } from 'node:crypto';
import { createRequire } from 'node:module';

// Unlike `import`, this also finds packages through NODE_PATH.
const load = createRequire(import.meta.url);
const { createClient } = load('redis');
/** @type {typeof import('../clients/typescript/siblings.js')} */
const { Siblings } = load('dynamo-siblings');

/** @typedef {Map<string, string>} Cart The item of each add, by its unique tag. A removed item is the empty string. */
/** @typedef {(cart: Cart) => Cart} Change */

/**
 * The union of the carts, in which a removal wins over the add of the same tag.
 * @param {Cart[]} carts
 * @returns {Cart}
 */
function merge(carts) {
  const lines = carts.flatMap((cart) => [...cart]);
  return new Map([...lines, ...lines.filter(([, item]) => item === '')]);
}

/** @type {(line: string) => [string, string]} */
function decodeLine(line) {
  const at = line.indexOf('=');
  if (at < 0) throw new Error('the value is not a cart');
  return [line.slice(0, at), line.slice(at + 1)];
}

/** @type {(stored: string) => Cart} */
const decode = (stored) => new Map(stored.split('\n').filter(Boolean).map(decodeLine));

/** @type {(cart: Cart) => string} */
const encode = (cart) => [...cart].map(([tag, item]) => `${tag}=${item}\n`).sort().join('');

/**
 * The tag is chosen once, so a retry neither adds twice nor undoes a removal.
 * @param {string} item
 * @returns {Change}
 */
function add(item) {
  if (!item || item.includes('\n')) throw new Error('an item is one line of text');
  const tag = randomBytes(8).toString('hex');
  return (cart) => new Map([[tag, item], ...cart]);
}

/** @type {(item: string) => Change} */
const remove = (item) => (cart) => new Map([...cart].map(([tag, held]) => [tag, held === item ? '' : held]));

const [port, key, verb, item, ...rest] = process.argv.slice(2);
const makeChange = new Map(Object.entries({ add, remove })).get(verb);
if (key === undefined || rest.length > 0 || (verb !== undefined && (!makeChange || item === undefined))) {
  console.error('usage: cart.mjs PORT KEY [add ITEM | remove ITEM]');
  process.exit(1);
}
const change = makeChange?.(item);
/** @type {(retries: number) => number | false} */
const reconnectStrategy = (retries) => retries < 60 && 1000;
const client = createClient({ socket: { host: '127.0.0.1', port: Number(port), reconnectStrategy } });
await client.on('error', (/** @type {Error} */ error) => console.error(`connection: ${error.message}`)).connect();
const carts = new Siblings(client, merge, { encode, decode, retryForMs: 60_000 });
const cart = await (change ? carts.update(key, (old = new Map()) => change(old)) : carts.get(key));
console.log([...new Set(cart?.values())].filter(Boolean).sort().join(' '));
client.destroy();
