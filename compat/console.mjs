// Drives the console in headless Chromium, over TLS and with a login, against `dynamo demo`: a network partition, its
// siblings and the form that resolves them, each page, users with fewer rights, and nodes that die.
//
// Usage: COMPAT_DIR=target/compat node compat/console.mjs DYNAMO CHROMIUM FIRST_PORT
// With BLESS=1 it also writes the README's screenshot.

/* global document */

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, statSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

import { load, until } from './suites/harness.mjs';

const [binary, executablePath, firstPort] = process.argv.slice(2);
const { chromium } = (await load('playwright-core')).default;
const Redis = (await load('ioredis')).default;

const TIMEOUT_MS = 90_000;
const NODES = [1, 2, 3, 4, 5];
const KEY = 'cart:alice';
const cart = (...items) => `{\n  "user": "alice",\n  "items": ["${items.join('", "')}"]\n}`;

const flags = ['demo', '--nodes', '5', '--memory', '--tls', '--port', firstPort];
const env = { ...process.env, DYNAMO_HTTP_TLS: 'yes' };
const demo = spawn(binary, flags, { env, stdio: ['pipe', 'pipe', 'inherit'] });
const ended = once(demo, 'exit');
let printed = '';
demo.stdout.on('data', (text) => (printed += text));

/** Types a line at the demo's prompt, if there is one, and waits for the next prompt. */
async function prompt(line) {
  if (line) {
    printed = '';
    demo.stdin.write(`${line}\n`);
  }
  await until(() => printed.endsWith('dynamo> ') || demo.exitCode !== null, `the prompt after ${line}`, TIMEOUT_MS);
  assert.ok(demo.exitCode === null && !printed.includes('(failed)'), printed);
  return printed;
}

const clients = [];

/** Repeats the check until it holds. An error counts as not yet, because seats move for a while after each fault. */
async function eventually(what, check) {
  let last = '';
  const holds = () => check().catch((error) => void (last = error.message));
  await until(holds, what, TIMEOUT_MS).catch((error) => assert.fail(`${error.message} ${last}`));
}

async function values(node, key) {
  const [, all] = await clients[node - 1].callBuffer('GETVERSIONS', key);
  return all;
}

function write(node, value) {
  return eventually(`node ${node} has written`, async () => {
    await clients[node - 1].set(KEY, value);
    return (await values(node, KEY)).join() === value;
  });
}

/**
 * Opens a page in a browser profile of its own. `page.logins` has the answers to its next password dialogs, and
 * `page.dialogs` counts those. The browser itself remembers a login, as it does for a person.
 */
async function openBrowser(browser) {
  const viewport = { width: 1080, height: 700 };
  const page = await browser.newPage({ viewport, deviceScaleFactor: 1.5, ignoreHTTPSErrors: true });
  page.setDefaultTimeout(TIMEOUT_MS);
  Object.assign(page, { logins: [], dialogs: 0 });
  const session = await page.context().newCDPSession(page);
  // A request can end before its answer, when the page changes.
  const answer = (method, parameters) => session.send(method, parameters).catch(() => {});
  session.on('Fetch.requestPaused', ({ requestId }) => answer('Fetch.continueRequest', { requestId }));
  session.on('Fetch.authRequired', ({ requestId }) => {
    page.dialogs += 1;
    const [username, password] = page.logins.shift() ?? [];
    const response = username ? 'ProvideCredentials' : 'CancelAuth';
    return answer('Fetch.continueWithAuth', { requestId, authChallengeResponse: { response, username, password } });
  });
  await session.send('Fetch.enable', { handleAuthRequests: true });
  return page;
}

async function logIn(page, user, password) {
  page.logins.push([user, password]);
  await page.locator('.session').getByRole('link', { name: 'Log in' }).click();
  await page.locator('#user').getByText(user).waitFor();
}

/** Creates a user with the password `pw`, and logs in from another browser profile. */
async function visitAs(other, origin, user, ...rules) {
  await clients[0].acl('SETUSER', user, 'on', '>pw', ...rules);
  const page = await openBrowser(other.context().browser());
  await page.goto(`${origin}/keys`);
  await logIn(page, user, 'pw');
  return page;
}

async function aPartitionShowsAndItsSiblingsAreResolved(page, origin) {
  const healthy = () => page.locator('[data-health=healthy] strong').textContent();
  await page.goto(origin);
  // The verdict may be a warning on a starved or full machine.
  await page.locator('#verdict').getByText('5 of 5 members reachable').waitFor();
  await page.keyboard.type('g2');
  await page.waitForURL(`${origin}/ring`);
  await page.keyboard.type(`/${KEY}\n`);
  const located = page.locator('#located .node');
  await located.first().waitFor();
  const owners = await clients[0].call('RING', 'OWNERS', KEY);
  assert.deepEqual(await located.allTextContents(), owners);
  await eventually('all partitions are healthy', async () => (await healthy()) === '256');

  // Each side has an owner of the key, and enough nodes for W.
  const isOwner = (node) => owners.includes(`node${node}`);
  const left = [NODES.find(isOwner), NODES.find((node) => !isOwner(node))];
  const right = NODES.filter((node) => !left.includes(node));
  await write(1, cart('tea'));
  await prompt(`\\partition ${left} | ${right}`);
  const away = (left.includes(1) ? right : left).map((node) => `node${node}`);
  // The open page changes without a reload. It lists the nodes in the order in which they joined.
  await eventually('the page names the other side', async () => {
    const names = (await page.locator('#unanswered strong').allTextContents()).join(', ');
    return names.split(', ').sort().join() === away.join();
  });
  assert.notEqual(await healthy(), '256');
  assert.ok((await page.locator('.donut .state:not(.good)').count()) > 0);
  const written = [cart('tea', 'bread'), cart('tea', 'milk')];
  await write(left[0], written[0]);
  await write(right[0], written[1]);
  await prompt('\\heal');
  await eventually('the ring is healthy again', async () => (await healthy()) === '256');

  const link = page.locator('#keys').getByRole('link', { name: KEY });
  await eventually('the key is listed', async () => {
    await Promise.all(NODES.map((node) => values(node, KEY)));
    await page.goto(`${origin}/conflicts`);
    // A slow search takes several pages.
    const next = page.getByRole('link', { name: 'Continue' });
    while (!(await link.isVisible()) && (await next.isVisible())) {
      await page.goto(origin + (await next.getAttribute('href')));
    }
    return link.isVisible();
  });
  await link.click();
  await page.waitForURL(/\/key\?/);
  await eventually('every owner holds both siblings', async () => {
    await page.reload();
    const rows = page.locator('#replicas tbody tr', { hasNotText: 'not an owner' });
    const holds = await rows.locator('td:nth-child(3)').allTextContents();
    return holds.join() === 'A B ,A B ,A B ' && (await page.locator('.version').count()) === 2;
  });
  assert.deepEqual((await page.locator('.version .value').allTextContents()).sort(), written);
  assert.deepEqual(await page.locator('.causes').allTextContents(), ['Had not seen B ', 'Had not seen A ']);

  const merged = cart('tea', 'bread', 'milk');
  await page.getByLabel('Merge them').fill(merged);
  if (process.env.BLESS === '1') {
    const path = fileURLToPath(new URL('../docs/images/console.png', import.meta.url));
    await page.screenshot({ path, fullPage: true, caret: 'initial' });
    assert.ok(statSync(path).size < 200_000);
  }
  await page.getByRole('button', { name: 'Write merged value' }).click();
  await page.getByText('Resolved.').waitFor();
  for (const node of NODES) {
    await eventually(`node ${node} has one value`, async () => (await values(node, KEY)).join() === merged);
    assert.equal(await clients[node - 1].get(KEY), merged);
  }
}

async function markupStaysTextAndBytesSurviveTheEditor(page, origin) {
  const key = '"><img src=//example.invalid/x>';
  const markup = '\n</div></textarea><script>document.title = "ran"</script>\n';
  const binary = Buffer.from('\x00\xff\\x41\r\nend\r', 'latin1');
  for (const [value, isEscaped] of [[Buffer.from(markup), false], [binary, true]]) {
    await clients[0].del(key);
    await clients[0].call('PUTCTX', key, '', 'other');
    await clients[0].call('PUTCTX', key, '', value);
    await page.goto(`${origin}/key?key=${encodeURIComponent(key)}`);
    assert.equal(await page.locator('h1 code').textContent(), key);
    assert.equal(await page.locator('main img, main script').count(), 0);
    await page.locator('.version', { hasNotText: 'other' }).getByRole('button', { name: 'Copy to editor' }).click();
    assert.equal(await page.locator('#escapes').isChecked(), isEscaped);
    await page.getByRole('button', { name: 'Write merged value' }).click();
    await page.getByText('Resolved.').waitFor();
    assert.deepEqual(await values(2, key), [value]);
  }
}

/** Opens the page of a new key with these siblings. Each is a value and its options, the oldest first. */
async function openSiblings(page, origin, key, ...siblings) {
  for (const sibling of siblings) await clients[0].call('PUTCTX', key, '', ...sibling);
  await page.goto(`${origin}/key?key=${key}`);
  assert.equal(await page.locator('.version').count(), siblings.length);
}

async function merge(page, text) {
  await page.getByLabel('Merge them').fill(text);
  await page.getByRole('button', { name: 'Write merged value' }).click();
}

const texts = async (key) => (await values(2, key)).map(String).sort();

async function aMergedValueGetsOnlyTheTtlThatTheFormShows(page, origin) {
  await openSiblings(page, origin, 'late', ['a'], ['b']);
  await page.getByText('The merged value does not expire.').waitFor();
  await clients[1].call('PUTCTX', 'late', '', 'brief', 'EX', 5000);
  await merge(page, 'ab');
  await page.getByText('Another write has arrived meanwhile').waitFor();
  assert.deepEqual(await texts('late'), ['ab', 'brief']);
  assert.equal(await clients[0].ttl('late'), -1);

  await openSiblings(page, origin, 'mixed', ['old'], ['new', 'EX', 5000]);
  await page.getByText('The merged value does not expire.').waitFor();
  await merge(page, 'both');
  await page.getByText('Resolved.').waitFor();
  assert.equal(await clients[0].ttl('mixed'), -1);

  await openSiblings(page, origin, 'brief', ['old', 'EX', 5 * 86_400], ['new', 'EX', 5000]);
  assert.match(await page.locator('#expiry').textContent(), /expires .* in 5 d/);
  await merge(page, 'both');
  await page.getByText('Resolved.').waitFor();
  assert.equal(Math.round((await clients[0].ttl('brief')) / 86_400), 5);
}

async function aDoubleClickWritesOnce(page, origin) {
  for (const [name, value] of [['Write merged value', 'ab'], ['Keep only A', 'b']]) {
    // The script ignores the second click of a double click. Two single clicks reach the node.
    for (const isDouble of [true, false]) {
      const key = `twice-${value}-${isDouble}`;
      await openSiblings(page, origin, key, ['a'], ['b']);
      await page.getByLabel('Merge them').fill('ab');
      const button = page.getByRole('button', { name });
      const { x, y } = await button.scrollIntoViewIfNeeded().then(() => button.boundingBox());
      // The first request is still unanswered at the second click.
      await clients[0].client('PAUSE', 500, 'WRITE');
      await (isDouble
        ? page.mouse.dblclick(x + 5, y + 5, { delay: 50 })
        : button.evaluate((it) => [0, 100].forEach((ms) => setTimeout(() => it.click(), ms))));
      await page.getByText('Resolved. The key has one version.').waitFor();
      assert.deepEqual(await texts(key), [value]);
    }
  }
}

/** Chromium logs the status of a refusal as an error. */
function expectRefusal(problems, status = '40[09]') {
  assert.match(problems.splice(0).join(), new RegExp(`^[^,]*status of ${status}[^,]*$`));
}

async function aNoticeShowsTheRealStateOfTheKey(page, origin, problems) {
  await openSiblings(page, origin, 'retyped', ['a'], ['b']);
  await clients[1].del('retyped');
  await clients[1].hset('retyped', 'field', 'value');
  await merge(page, 'ab');
  await page.getByText('Another write has replaced these versions').waitFor();
  expectRefusal(problems);
  assert.equal(await page.getByLabel('Your text').inputValue(), 'ab');
  assert.deepEqual(await clients[0].hgetall('retyped'), { field: 'value' });

  await openSiblings(page, origin, 'reloaded', ['a'], ['b']);
  await merge(page, 'ab');
  await page.getByText('Resolved.').waitFor();
  for (const change of [['SET', 'reloaded', 'other'], ['DEL', 'reloaded'], ['HSET', 'reloaded', 'f', 'v']]) {
    await clients[1].call(...change);
    await page.reload();
    assert.match(await page.locator('main .notice:visible').textContent(), /^The key has changed since/);
  }
}

async function typedTextIsNeverLostAndKeepsItsContext(page, origin, problems) {
  const editor = page.getByLabel('Merge them');
  await openSiblings(page, origin, 'typed', ['a'], [Buffer.from([255])]);
  await editor.fill('my\\text');
  await page.getByRole('button', { name: 'Copy to editor' }).first().click();
  assert.equal(await editor.inputValue(), 'my\\\\text\n\\xff');

  await merge(page, 'bad \\q');
  await page.getByText('A backslash must begin').waitFor();
  expectRefusal(problems);
  await clients[1].call('PUTCTX', 'typed', '', 'late');
  await page.goBack();
  await page.getByText('The key has changed since you began this text.').waitFor();
  assert.equal(await editor.inputValue(), 'bad \\q');
  await merge(page, 'good');
  await page.getByText('Another write has arrived meanwhile').waitFor();
  assert.deepEqual(await texts('typed'), ['good', 'late']);

  await editor.fill('all');
  await clients[1].call('PUTCTX', 'typed', '', 'later');
  await page.reload();
  await page.getByRole('button', { name: 'Replace the versions above' }).click();
  await page.getByRole('button', { name: 'Write merged value' }).click();
  await page.getByText('Resolved.').waitFor();
  assert.deepEqual(await texts('typed'), ['all']);
}

async function theActivityOfAnotherNodeShows(page, origin) {
  await page.goto(origin);
  // The earlier steps wrote while no chart was open. A point above the axis has a y below 100.
  await eventually('the hour has writes', async () => {
    const line = await page.locator('.plot:visible .line.c1').first().getAttribute('d');
    return / \d?\d\.\d/.test(line);
  });
  assert.match(await page.locator('.times:visible').first().textContent(), /^60 min ago/);
  await page.getByRole('radio', { name: 'Last 2 minutes' }).check();
  assert.match(await page.locator('.times:visible').first().textContent(), /^2 min ago/);

  await clients[3].client('SETNAME', 'checkout');
  await clients[3].config('SET', 'slowlog.slower_than_us', 0);
  await page.getByRole('link', { name: 'Activity' }).click();
  await eventually('the open page has the key, the command and the client', async () => {
    await clients[3].get('<i>hot');
    const [hot, slow, connected] = await page.locator('#hot, #slow, #clients').allTextContents();
    return hot.includes('<i>hot') && slow.includes('get <i>hotnode4') && connected.includes('checkout');
  });
  // The page's own commands are in no node's slow log.
  await clients[0].config('SET', 'slowlog.slower_than_us', 0);
  for (const path of ['/', '/keys', '/activity']) await page.goto(origin + path);
  assert.doesNotMatch(await page.locator('#slow').textContent(), /RING (DOCTOR|HOTKEYS)|SCAN|INFO server/);
}

async function aTenantBrowsesOnlyItsOwnKeys(operator, origin) {
  await clients[0].hset('shop:user', 'name', '<b>Ada', 'token', 'x');
  await clients[0].call('HEXPIRE', 'shop:user', 5 * 86_400, 'FIELDS', 1, 'token');
  await clients[0].rpush('shop:jobs', ...Array.from({ length: 51 }, (_, index) => `job ${index}`));
  const page = await visitAs(operator, origin, 'shop', '~shop:*', '+@all', '-@dangerous');
  assert.deepEqual(await page.locator('.top nav a').allTextContents(), ['Keys', 'Conflicts']);
  const next = page.getByRole('link', { name: 'Next page' });
  const names = await page.locator('#keys td a').allTextContents();
  while (await next.isVisible()) {
    await page.goto(origin + (await next.getAttribute('href')));
    names.push(...(await page.locator('#keys td a').allTextContents()));
  }
  assert.deepEqual(names.sort(), ['shop:jobs', 'shop:user']);

  const cells = () => page.locator('#contents tbody tr > *').allTextContents();
  await page.keyboard.type('/shop:jobs\n');
  await page.waitForURL(/match=shop/);
  await page.getByRole('link', { name: 'shop:jobs' }).click();
  await next.click();
  await page.waitForURL(/at=50/);
  assert.deepEqual(await cells(), ['50', 'job 50']);
  await page.goto(`${origin}/key?key=shop:user`);
  assert.deepEqual(await cells(), ['name', '<b>Ada', '', 'token', 'x', '5 d']);
  assert.doesNotMatch(await page.locator('main').textContent(), /NOPERM|version/);
  await page.close();
}

async function theOverviewRemembersThePartition(page, origin) {
  await clients[0].call('POLICY', 'SET', '<i>draft:', 'SIBLINGS');
  await page.goto(origin);
  const events = await page.locator('#events').textContent();
  [/node\d became unreachable/, /node\d became reachable/, /seats moved/].forEach((it) => assert.match(events, it));
  assert.match(await page.locator('#policies').textContent(), /<i>draft:conflict siblings/);
  await eventually('each node has its limits', async () => (await page.locator('#limits tbody tr').count()) === 5);
}

async function theTreeLeadsToAKey(page, origin) {
  await eventually('one page covers the prefix', async () => {
    await page.goto(`${origin}/keys`);
    for (const name of ['Browse by prefix', 'shop:', 'shop:user']) {
      await page.getByRole('link', { name, exact: true }).click({ timeout: 10_000 });
    }
    return true;
  });
  await page.locator('#contents').getByText('<b>Ada').waitFor();
}

async function aStreamShowsItsLagAndIndentedJson(page, origin) {
  await clients[0].xadd('orders', '*', 'order', '{"note":"<b>"}');
  await clients[0].xgroup('CREATE', 'orders', 'mail', '0');
  await page.goto(`${origin}/key?key=orders`);
  assert.deepEqual(await page.locator('#groups td').allTextContents(), ['mail', '0', '0', '1']);
  assert.equal(await page.locator('.element').textContent(), 'order {\n  "note": "<b>"\n}');
}

async function aSearchFindsTheExactNameAndMarksSiblings(page, origin) {
  await clients[0].mset('App\\Models\\User:1', 'v', 't:arr0', 'v', 't:arr1', 'v');
  for (const value of ['a', 'b']) await clients[0].call('PUTCTX', 't:arr[0]', '', value);
  const search = async (text) => {
    await page.goto(`${origin}/keys?match=none`);
    await page.getByLabel('Key or pattern').fill(text);
    await page.keyboard.press('Enter');
    await page.waitForURL(/db=0/);
    return page.locator('#keys td.wide').first().textContent();
  };
  assert.equal(await search('App\\Models\\User:1'), 'App\\Models\\User:1');
  assert.equal(await search('t:arr[0]'), 't:arr[0] 2 siblings');
  await eventually('one page has the match', async () => (await search('t:arr[1]')) === 't:arr1');
  await page.getByText('No key has exactly this name').waitFor();
}

async function whatIsCutCanBeShownInFull(page, origin) {
  const [key, field, value] = [['k', 2000], ['f', 300], ['v', 70_000]].map(([it, n]) => `${it.repeat(n)}end`);
  const showAll = async () => {
    await page.getByRole('link', { name: 'Show them in full' }).click();
    await page.waitForURL(/full/);
    assert.equal(await page.getByText('are cut').count(), 0);
  };
  await clients[0].hset(key, field, value);
  await page.goto(`${origin}/keys?match=${key}`);
  await page.locator('#keys td a').click();
  await showAll();
  assert.equal(await page.locator('h1 code').textContent(), key);
  assert.deepEqual(await page.locator('#contents tbody tr > *').allTextContents(), [field, value]);

  await openSiblings(page, origin, 'long', ['short'], [value]);
  await showAll();
  await page.getByRole('button', { name: 'Copy to editor' }).first().click();
  assert.equal(await page.getByLabel('Merge them').inputValue(), value);

  const items = Array.from({ length: 9000 }, (_, index) => ({ index }));
  const text = JSON.stringify(items);
  await clients[0].call('JSON.SET', 'document', '$', text);
  await page.goto(`${origin}/key?key=document`);
  await page.getByText(`${text.length.toLocaleString('en-US')} bytes`).waitFor();
  const next = page.getByRole('link', { name: 'Next page' });
  let shown = await page.locator('.element').textContent();
  while (await next.isVisible()) {
    await page.goto(origin + (await next.getAttribute('href')));
    shown += await page.locator('.element').textContent();
  }
  assert.equal(shown, JSON.stringify(items, null, 2));
}

async function aWrongAddressIsExplained(page, origin, problems) {
  const errors = { '/nowhere': /no such page/, '/keys?db=16': /no database 16.* 0 to 15/ };
  for (const [path, error] of Object.entries(errors)) {
    await page.goto(origin + path);
    assert.match(await page.locator('#error').textContent(), error);
    await page.getByRole('link', { name: 'Go to the first page' }).click();
    await page.locator('#verdict').waitFor();
    expectRefusal(problems, '40[04]');
  }
}

async function aReaderGetsNoFormAndCanChangeUsers(operator, origin) {
  await openSiblings(operator, origin, 'read', ['a'], ['b']);
  await clients[0].acl('LOG', 'RESET');
  const page = await visitAs(operator, origin, 'reader', '~*', '+@read');
  await page.goto(`${origin}/conflicts`);
  await page.goto(`${origin}/key?key=read`);
  await page.getByText('Your user may not write this key').waitFor();
  assert.equal(await page.locator('.version').count(), 2);
  assert.equal(await page.locator('.version button, textarea').count(), 0);
  assert.deepEqual(await clients[0].acl('LOG'), []);

  assert.equal((await page.goto(`${origin}/ring`)).status(), 403);
  assert.equal(await page.locator('#user').textContent(), 'reader via node1');
  await page.getByRole('link', { name: 'Log out' }).click();
  await page.getByText('You are logged out').waitFor();
  await page.goto(`${origin}/keys`);
  assert.equal(await page.locator('#user').textContent(), 'default via node1');
  assert.equal(page.dialogs, 1);
  await logIn(page, 'operator', 'secret');
  assert.equal((await page.goto(`${origin}/ring`)).status(), 200);
  await page.close();
}

async function aChangedPasswordEndsTheUpdatesWithANotice(operator, origin) {
  const page = await visitAs(operator, origin, 'rotated', '~*', '+@all');
  await page.locator('#verdict').waitFor();
  await clients[0].acl('SETUSER', 'rotated', 'resetpass', '>new');
  await page.getByText(/out of date.*asks for a new login: WRONGPASS/).waitFor();
  assert.ok(await page.locator('#verdict').isHidden());
  assert.equal(page.dialogs, 1);
  page.logins.push(['rotated', 'new']);
  await page.getByRole('link', { name: 'Reload' }).click();
  await page.locator('#verdict').waitFor();
  await page.close();
}

async function theRingGoesOnWhileAChangeIsStaged(page, origin) {
  await page.goto(`${origin}/ring`);
  for (const weight of [2, 3]) {
    await clients[0].call('RING', 'STAGE', 'WEIGHT', 'node2', weight);
    await page.locator('#plan').getByText(`node2 has weight ${weight}`).waitFor();
  }
  await clients[0].call('RING', 'CLEAR');
  await page.locator('#plan').waitFor({ state: 'hidden' });
  assert.equal(await page.locator('#live').textContent(), 'Live');
}

const fields = (flat) => Object.fromEntries(flat.flatMap((name, at) => (at % 2 ? [] : [[name, flat[at + 1]]])));

async function kill(node) {
  clients[node - 1].disconnect();
  await prompt(`\\kill ${node}`);
}

async function anOutageIsSummedOverAllNodes(page, origin) {
  await page.goto(origin);
  await kill(5);
  for (let index = 0; index < 100; index++) await eventually('a write', () => clients[0].set(`outage:${index}`, 'v'));
  const map = (await clients[0].call('RING', 'MAP')).map(fields);
  const short = map.filter((it) => it.owners.includes('node5')).length;
  await eventually('the page has the hints of all nodes', async () => {
    const all = await Promise.all(clients.slice(0, 4).map((it) => it.call('RING', 'STATUS')));
    const [own, ...others] = all.map((it) => fields(it).hints);
    const sum = others.reduce((one, other) => one + other, own);
    const text = await page.locator('#outage').textContent();
    return sum > own && text.includes(`for ${short} of 256 partitions`) && text.includes(`keep ${sum} writes`);
  });
  assert.equal(await page.locator('.service').textContent(), 'This node serves all keys.');
}

async function theOverviewAndTheRingHaveOneVerdict(page, origin) {
  await kill(4);
  await page.locator('#verdict').getByText('3 of 5 members reachable').waitFor();
  const verdict = await page.locator('.service').textContent();
  assert.match(verdict, /serves all keys, but \d+ of 256 partitions have too few reachable owners for writes that decide/);
  await page.goto(`${origin}/ring`);
  assert.equal(await page.locator('.service').textContent(), verdict);
  assert.match(await page.locator('[data-health=below-quorum]').textContent(), /^0failing/);
  for (let index = 0; index < 5; index++) {
    await page.goto(`${origin}/ring?key=outage:${index}`);
    const owners = await clients[0].call('RING', 'OWNERS', `outage:${index}`);
    const expected = owners.map((it) => (['node4', 'node5'].includes(it) ? `${it} down` : it));
    assert.deepEqual(await page.locator('#located .list > span').allTextContents(), expected);
  }
}

async function aPageSaysThatItsNodeHasStopped(page, origin, problems) {
  await page.goto(origin);
  await prompt('\\pause 1');
  await page.getByText(/out of date.*is not answering/).waitFor();
  assert.ok(await page.locator('#verdict').isHidden());
  await prompt('\\start 1');
  await page.locator('#verdict').waitFor();
  assert.ok(await page.locator('#stale').isHidden());
  await kill(1);
  await page.getByText(/out of date.*cannot be reached/).waitFor();
  assert.ok(await page.locator('#verdict').isHidden());
  // The page must stop its attempts before they are counted.
  await page.getByRole('button', { name: 'Not updating' }).evaluate(() => {
    Object.defineProperty(document, 'hidden', { value: true });
  });
  problems.splice(0).forEach((it) => assert.match(it, /net::ERR_/));
}

async function everyScreenFitsAPhone(page, origin) {
  await page.setViewportSize({ width: 360, height: 740 });
  const keys = ['/keys', '/keys?prefix=', `/key?key=${KEY}`, '/key?key=shop:user'];
  for (const path of ['/', '/ring', '/repair', ...keys, '/conflicts', '/activity']) {
    await page.goto(origin + path);
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360, path);
  }
}

const STEPS = [
  aPartitionShowsAndItsSiblingsAreResolved,
  markupStaysTextAndBytesSurviveTheEditor,
  aMergedValueGetsOnlyTheTtlThatTheFormShows,
  aDoubleClickWritesOnce,
  aNoticeShowsTheRealStateOfTheKey,
  typedTextIsNeverLostAndKeepsItsContext,
  theActivityOfAnotherNodeShows,
  aTenantBrowsesOnlyItsOwnKeys,
  theOverviewRemembersThePartition,
  theTreeLeadsToAKey,
  aStreamShowsItsLagAndIndentedJson,
  aSearchFindsTheExactNameAndMarksSiblings,
  whatIsCutCanBeShownInFull,
  aWrongAddressIsExplained,
  aReaderGetsNoFormAndCanChangeUsers,
  aChangedPasswordEndsTheUpdatesWithANotice,
  theRingGoesOnWhileAChangeIsStaged,
  everyScreenFitsAPhone,
  anOutageIsSummedOverAllNodes,
  theOverviewAndTheRingHaveOneVerdict,
  aPageSaysThatItsNodeHasStopped,
];

let browser;
try {
  const greeting = await prompt();
  const origin = `https:${greeting.match(/^console: http:(\S+)\/$/m)[1]}`;
  const tls = { ca: readFileSync(greeting.match(/--cacert (\S+)/)[1]) };
  await prompt('CONFIG SET cluster.request_timeout_ms 10000');
  clients.push(...NODES.map((node) => new Redis(Number(firstPort) + node - 1, '127.0.0.1', { tls })));
  await clients[0].acl('SETUSER', 'operator', 'on', '>secret', '~*', '+@all');
  browser = await chromium.launch({ executablePath, args: ['--disable-gpu', '--disable-quic'], timeout: TIMEOUT_MS });
  const page = await openBrowser(browser);
  await page.goto(origin);
  await logIn(page, 'operator', 'secret');
  // Chromium logs each violation of the content security policy as an error. A starved node may answer 503 or 504.
  const problems = [];
  const isError = (message) => message.type() === 'error' && !/status of 50[34]/.test(message.text());
  page.on('console', (message) => isError(message) && problems.push(message.text()));
  page.on('pageerror', (error) => problems.push(error.message));
  page.on('request', (request) => new URL(request.url()).origin !== origin && problems.push(request.url()));
  for (const step of STEPS) {
    await step(page, origin, problems).catch(async (error) => {
      const text = await page.locator('body').innerText().catch(String);
      console.error(`${step.name} has failed at ${page.url()}:\n${text}`, problems);
      throw error;
    });
    assert.deepEqual(problems, []);
    console.log(`ok ${step.name}`);
  }

  // The policy is enforced, and a violation would have been noticed.
  await page.evaluate(() => document.body.setAttribute('style', 'color: red'));
  await until(() => problems.some((text) => text.includes('Content Security Policy')), 'a violation', TIMEOUT_MS);
} finally {
  await browser?.close();
  clients.forEach((client) => client.disconnect());
  demo.kill();
  await ended;
}
