// A shopping cart whose removed items stay removed. clients/README.md describes the format that all helpers share.

/** The item of each addition, by the addition's unique tag. A removed item is the empty string. */
export type Cart = Map<string, string>;
export type Change = (cart: Cart | undefined) => Cart;

/** The union of the carts, in which a removal wins over the addition with the same tag. */
export function merge(carts: Cart[]): Cart {
  const lines = carts.flatMap((cart) => [...cart]);
  return new Map([...lines, ...lines.filter(([, item]) => item === '')]);
}

export function decode(stored: string): Cart {
  const lines = stored.split('\n');
  if (lines.pop() !== '' || lines.some((line) => line.indexOf('=') < 1)) throw new Error('the value is not a cart');
  return new Map(lines.map((line) => [line.slice(0, line.indexOf('=')), line.slice(line.indexOf('=') + 1)]));
}

export function encode(cart: Cart): string {
  return [...cart.keys()].sort().map((tag) => `${tag}=${cart.get(tag)}\n`).join('');
}

/** The distinct items, sorted. */
export function items(cart: Cart | undefined): string[] {
  return [...new Set(cart?.values())].filter((item) => item !== '').sort();
}

/** The tag is chosen once, so repeating the change neither adds twice nor undoes a removal. */
export function add(item: string): Change {
  // A lone surrogate has no UTF-8 form.
  if (typeof item !== 'string' || !/^[^\n\p{Cs}]+$/u.test(item)) throw new TypeError('an item is one line of text');
  const tag = Buffer.from(crypto.getRandomValues(new Uint8Array(8))).toString('hex');
  return (cart) => new Map([[tag, item], ...(cart ?? [])]);
}

export function remove(item: string): Change {
  return (cart) => new Map([...(cart ?? [])].map(([tag, held]) => [tag, held === item ? '' : held]));
}

/** Removes every item. Unlike a delete of the key, it keeps the record of removals. */
export function clear(): Change {
  return (cart) => new Map([...(cart ?? [])].map(([tag]) => [tag, '']));
}
