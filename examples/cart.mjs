// A shopping cart with GETVERSIONS and PUTCTX: read, merge, write. README.md describes the format and the errors.
//
//     node examples/cart.mjs PORT KEY [add ITEM | remove ITEM]

import { randomBytes } from 'node:crypto';
import { createRequire } from 'node:module';
import { setTimeout as sleep } from 'node:timers/promises';

// Unlike `import`, this also finds node-redis through NODE_PATH.
const redis = createRequire(import.meta.url)('redis');

/** @typedef {Map<string, string>} Cart The item of each add, by its unique tag. A removed item is the empty string. */
/** @typedef {(cart: Cart) => Cart} Change */

const TRANSIENT = new Set(['NOQUORUM', 'CLUSTERDOWN', 'TRYAGAIN', 'BUSY', 'TOOMANYSIBLINGS']);
const CONNECTION_ERRORS = [redis.SocketClosedUnexpectedlyError, redis.ConnectionTimeoutError, redis.TimeoutError];
const RETRY_FOR_MS = 60_000;

/**
 * The union of the versions, in which a removal wins over the add of the same tag.
 * @param {string[]} versions
 * @returns {Cart}
 */
function merge(versions) {
  /** @type {Cart} */
  const cart = new Map();
  for (const line of versions.flatMap((version) => version.split('\n')).filter(Boolean)) {
    const at = line.indexOf('=');
    if (at < 0) throw new Error('the value is not a cart');
    const tag = line.slice(0, at);
    if (cart.get(tag) !== '') cart.set(tag, line.slice(at + 1));
  }
  return cart;
}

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

/** @type {(error: Error) => boolean} */
const isTransient = (error) =>
  TRANSIENT.has(error.message.split(' ')[0]) ||
  CONNECTION_ERRORS.some((kind) => error instanceof kind) ||
  'syscall' in error;

/**
 * After NOQUORUM or a lost connection a write may have happened, so `attempt` must be safe to repeat.
 * @template T
 * @param {() => Promise<T>} attempt
 * @returns {Promise<T>}
 */
async function retrying(attempt) {
  const deadline = performance.now() + RETRY_FOR_MS;
  for (let pause = 50; ; pause = Math.min(2 * pause, 1000)) {
    try {
      return await attempt();
    } catch (error) {
      if (!(error instanceof Error) || !isTransient(error) || performance.now() > deadline) throw error;
      console.error(`retrying: ${error.message}`);
    }
    await sleep(pause);
  }
}

/**
 * @param {number} port
 * @param {string} key
 * @param {Change | undefined} change
 * @returns {Promise<Cart>}
 */
async function readMergeWrite(port, key, change) {
  const client = redis.createClient({
    socket: { host: '127.0.0.1', port, reconnectStrategy: false },
    commandOptions: { timeout: 15_000 },
  });
  // Without a listener, Node ends the process. The pending command fails with the same error.
  client.on('error', (/** @type {Error} */ error) => console.error(`connection: ${error.message}`));
  try {
    await client.connect();
    /** @type {[string, string[]]} */
    const [context, versions] = await client.sendCommand(['GETVERSIONS', key]);
    if (!change) return merge(versions);
    const cart = change(merge(versions));
    await client.sendCommand(['PUTCTX', key, context, encode(cart)]);
    return cart;
  } finally {
    if (client.isOpen) client.destroy();
  }
}

const [port, key, verb, item, ...rest] = process.argv.slice(2);
const makeChange = new Map(Object.entries({ add, remove })).get(verb);
if (key === undefined || rest.length > 0 || (verb !== undefined && (!makeChange || item === undefined))) {
  console.error('usage: cart.mjs PORT KEY [add ITEM | remove ITEM]');
  process.exit(1);
}
const change = makeChange?.(item);
const cart = await retrying(() => readMergeWrite(Number(port), key, change));
console.log([...new Set(cart.values())].filter(Boolean).sort().join(' '));
