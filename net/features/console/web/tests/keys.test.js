// Browsing keys, on a server with the default --console=read.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before, test } from 'node:test';
import { open, shutDown } from './harness/browser.js';
import { base64, kubernetes, startCluster, until } from './harness/cluster.js';

const MARKUP = '<img src=x onerror=alert(1)><script>alert(2)</script>';
let member;

before(async () => {
  [member] = await startCluster();
  await member.fill(1500, (index) => [`/many/item-${String(index).padStart(4, '0')}`, 'x']);
  await member.put('/app/json', '{"id":12345678901234567890,"text":"a, \\"b\\": {c}","list":[true]}');
  await member.put('/app/yaml', 'name: demo\nport: 8080\n');
  await member.put('/app/nested/deep/key', 'deep value');
  await member.put('plain', Buffer.from([0, 1, 0xff, 0x41]));
});
after(shutDown);

test('the tree shows counts, loads pages on demand, and searches by prefix and by a part of the name', async (t) => {
  const ui = await open(t, member.console);
  await ui.sees('1,504 keys');
  await ui.sees('1,500', '[role=treeitem]');
  await ui.row('/many/').click();
  await ui.row('item-0000').waitFor();
  await until(async () => {
    await ui.page.getByRole('tree').press('End');
    return ui.row('item-1499').count();
  });
  assert.ok((await ui.page.getByRole('treeitem').count()) < 100, 'only the visible rows are rendered');
  await ui.page.getByLabel('Search keys').fill('/many/item-012');
  await ui.sees('10 keys');
  await ui.row('item-0129').click();
  await ui.sees('x', '.code');
  assert.match(ui.page.url(), /key=\/many\/item-0129&search=\/many\/item-012$/);
  await ui.go('#/keys?search=/nothing');
  await ui.sees('No keys with this prefix');
  await ui.sees('Found 0 keys among 1,504 keys.');
  assert.doesNotMatch(await ui.text(), /Write a key/);
  assert.equal(await ui.button('New key').count(), 0);
  await ui.page.getByLabel('Search keys').fill('deep');
  await ui.follow('/app/nested/deep/key');
  await ui.sees('deep value', '.code');
});

test('the keyboard reaches keys and views, and each view has a URL', async (t) => {
  const ui = await open(t, member.console);
  const press = (key) => ui.page.keyboard.press(key);
  await ui.row('/app/').waitFor();
  for (const key of ['/', 'ArrowDown', 'ArrowRight']) await press(key);
  await ui.row('json').waitFor();
  for (const key of ['ArrowDown', 'Enter']) await press(key);
  await ui.sees('12345678901234567890');
  await press('3');
  await ui.sees('Members up');
  await ui.page.goBack();
  await ui.page.reload();
  await ui.sees('12345678901234567890');
  await press('?');
  await ui.sees('Switch views', 'dialog');
  await ui.go('#/keys?key=/app/nested/deep/key');
  await ui.sees('key', '[aria-selected=true]');
});

test('values are shown as JSON, YAML, text and hex', async (t) => {
  const ui = await open(t, `${member.console}#/keys?key=/app/json`);
  await ui.sees('12345678901234567890', '.token-number');
  const lines = ['{', '  "id": 12345678901234567890,', '  "text": "a, \\"b\\": {c}",', '  "list": [', '    true', '  ]', '}'];
  assert.deepEqual(await ui.texts('.code > div'), lines);
  await ui.follow('Text');
  await ui.sees('{"id":12345678901234567890,', '.code.text');
  assert.equal(await ui.button('Edit').count(), 0);
  await ui.go('#/keys?key=/app/yaml');
  await ui.sees('port', '.token-key');
  await ui.go('#/keys?key=plain');
  await ui.sees('00000000 00 01 ff 41', '.code.hex');
  await ui.go('#/keys?key=missing');
  await ui.sees('Key not found');
});

test('hostile keys and values stay text in every view', async (t) => {
  const keys = new Map([
    [Buffer.from('<img src=x onerror=alert(1)>'), '<img src=x onerror=alert(1)>'],
    [Buffer.from('a\0\x1b[31m\n'), 'a\\x00\\x1b[31m\\x0a'],
    [Buffer.from('b\u202egnp.exe'), 'b\\xe2\\x80\\xaegnp.exe'],
    [Buffer.from('c\\x41&tab=history#%41 中'), 'c\\\\x41&tab=history#%41 中'],
    [Buffer.from([0xc3, 0x28, 0xff, 0xff]), '\\xc3(\\xff\\xff'],
  ]);
  const ui = await open(t, `${member.console}#/live?prefix=/hostile/`);
  await ui.sees('Watching');
  for (const [index, key] of [...keys.keys()].entries()) {
    await member.put(Buffer.concat([Buffer.from('/hostile/'), key]), `${index}${MARKUP}\u202e`);
  }
  await ui.sees(`4${MARKUP}\\u{202e}`, '.events');
  await ui.go('#/keys?prefix=/hostile/');
  for (const [index, label] of [...keys.values()].entries()) {
    await ui.row(label).click();
    await ui.sees(`${index}${MARKUP}\\u{202e}`, '.code');
    assert.equal(await ui.text('h1'), label);
  }
  await ui.page.reload();
  await ui.follow('History');
  await ui.sees(`4${MARKUP}`, '.added');
  const nested = `${'['.repeat(3000)}${']'.repeat(3000)}`;
  for (const [name, value, shown] of [
    ['json', JSON.stringify({ [MARKUP]: MARKUP }), `"${MARKUP}": `],
    ['nested', nested, nested],
    ['truncated', kubernetes.pod.subarray(0, 60), '6b 38 73 00'],
    ['/'.repeat(5000), 'many slashes', 'many slashes'],
  ]) {
    await member.put(`/odd/${name}`, value);
    await ui.go(`#/keys?key=/odd/${name}`);
    await ui.sees(shown, '.code');
  }
  assert.equal(await ui.page.locator('main img, main script').count(), 0);
});

test('Kubernetes objects are decoded, and Secrets are masked until revealed', async (t) => {
  const secret = '/registry/secrets/shop/database';
  await member.put('/registry/deployments/shop/checkout', kubernetes.deployment);
  await member.put('/json-secret', '{"apiVersion":"v1","data":{"password":"hunter2"},"kind":"Secret"}');
  const ui = await open(t, `${member.console}#/keys?key=/registry/deployments/shop/checkout`);
  await ui.sees('Deployment', '.badge');
  await ui.sees('replicas');
  const fields = await ui.texts('.leaf');
  for (const field of [
    'namespaceshop',
    'creationTimestamp2026-03-02T09:30:00Z',
    'replicas3',
    'memory256Mi',
    'maxUnavailable25%',
  ]) {
    assert.ok(fields.includes(field), `${field} in ${fields}`);
  }
  await ui.go('#/live?prefix=/registry/');
  await ui.sees('Watching');
  await member.put(secret, kubernetes.secret);
  await member.put(secret, kubernetes.rotatedSecret);
  for (const [fragment, shown] of [
    ['#/live?prefix=/registry/', '••••'],
    [`#/keys?key=${secret}&format=text`, 'Reveal the Secret'],
    [`#/keys?key=${secret}`, 'password••••'],
    ['#/keys?key=/json-secret', 'Reveal the Secret'],
    [`#/keys?key=${secret}&tab=history`, /Changes in revision.*Reveal the Secret/],
  ]) {
    await ui.go(fragment);
    await ui.sees(shown);
    assert.doesNotMatch(await ui.page.content(), /hunter2/, fragment);
  }
  await ui.click('Reveal');
  await ui.sees('password: hunter2-old', '.removed');
  await ui.follow('Value');
  await ui.sees('passwordhunter2-new', '.leaf');
});

test('a 1.5 MB value is shown in pages, compared and downloaded whole', async (t) => {
  const lines = Array.from({ length: 30_000 }, (_, index) => `line ${index} `.padEnd(49, '.'));
  await member.put('/large', `${lines.join('\n')}\n`);
  const value = `${lines.with(29_000, 'changed'.padEnd(49)).join('\n')}\n`;
  await member.put('/large', value);
  const ui = await open(t, `${member.console}#/keys?key=/large`);
  await ui.sees('1.5 MB');
  await ui.sees('line 999 ', '.code');
  assert.equal(await ui.page.locator('.code > div').count(), 1000);
  await ui.click('Show more');
  await ui.sees('line 1999 ', '.code');
  assert.equal(readFileSync(await ui.download(() => ui.click('Download')), 'utf8'), value);
  await ui.follow('History');
  await ui.sees('line 29000 ', '.removed');
  assert.deepEqual(await ui.texts('.added'), ['changed'.padEnd(49)]);
});

test('history ends at the compaction, and a lease counts down until it is revoked', async (t) => {
  const { ID } = await member.call('lease/grant', { TTL: 3000 });
  await member.put('/versions', 'one');
  const second = await member.put('/versions', 'two');
  await member.put('/versions', 'three', ID);
  await member.call('kv/compaction', { revision: second });
  const ui = await open(t, `${member.console}#/keys?key=/versions&tab=history`);
  await ui.sees('two', '.removed');
  await ui.sees('Older revisions have been compacted');
  await ui.follow(new RegExp(`^Revision ${second} .*\\d\\d:\\d\\d:\\d\\d v2$`));
  await ui.sees('The previous version has been compacted');
  const left = await ui.text('[role=timer]');
  assert.match(left, /^4\dm \d+s$/);
  await until(async () => (await ui.text('[role=timer]')) !== left);
  await ui.page.getByRole('timer').click();
  await ui.sees(BigInt(ID).toString(16), 'h1');
  await ui.follow('/versions');
  await ui.sees('three', '.code');
  await member.call('lease/revoke', { ID });
  await ui.sees('Key not found');
});

test('a followed prefix shows its own events, and only the latest', async (t) => {
  const ui = await open(t, `${member.console}#/live?prefix=/feed/`);
  await ui.sees('Watching');
  await member.put('/other', 'elsewhere');
  await member.fill(1000, (index) => [`/feed/${index}`, 'v']);
  await member.call('kv/deleterange', { key: base64('/feed/7') });
  await ui.sees('1,001 in total');
  assert.equal(await ui.page.locator('tbody tr').count(), 100);
  assert.match(await ui.text('tbody tr:first-child'), /Deleted\/feed\/7/);
  await ui.click('Pause');
  await member.put('/feed/late', 'v');
  await ui.sees('1,002 in total');
  assert.doesNotMatch(await ui.text('tbody'), /late/);
  await ui.click('Resume');
  await ui.sees('/feed/late');

  await ui.follow('/feed/late');
  await ui.sees('Mod revision');
  await member.put('/feed/meanwhile', 'v');
  await ui.page.goBack();
  await ui.sees('1,003 in total');
  await ui.sees(/meanwhile.*late/, 'tbody');
});

test('usage ranks prefixes by space and by writes', async (t) => {
  await member.fill(300, (index) => [`/u/small/${String(index).padStart(3, '0')}`, 'x'.repeat(88)]);
  await member.put('/u/big/a', 'x'.repeat(199_992));
  const ui = await open(t, `${member.console}#/usage?prefix=/u/`);
  await ui.sees('301 keys · 230 kB');
  assert.deepEqual(await ui.texts('[aria-label=Space] tbody tr'), ['big/1200 kB', 'small/30030 kB']);
  await ui.sees('Watching');
  await member.fill(12, (index) => [`/u/${index < 2 ? 'cold' : 'hot'}/${index}`, '']);
  await ui.sees('cold/', '[aria-label=Writes]');
  assert.deepEqual(await ui.texts('[aria-label=Writes] td:nth-child(odd)'), ['hot/', '10', 'cold/', '2']);
});

test('theme and language follow the browser and can be switched; a phone screen does not overflow', async (t) => {
  const ui = await open(t, member.console, { colorScheme: 'dark', locale: 'zh-CN', viewport: { width: 375, height: 700 } });
  const background = () => ui.page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  await ui.sees('全部键');
  const dark = await background();
  await ui.click('切换主题');
  await ui.click('English');
  await ui.page.reload();
  assert.notEqual(await background(), dark);
  for (const [fragment, shown] of [
    ['#/keys', 'Contents'],
    ['#/keys?key=/app/json', 'Mod revision'],
    ['#/live', 'Waiting for changes'],
    ['#/cluster', 'Members up'],
    ['#/leases', 'No leases'],
    ['#/users', /reevectl auth enable.*No users/],
  ]) {
    await ui.go(fragment);
    await ui.sees(shown);
    const overflows = (elements) => elements.some((element) => element.scrollWidth > element.clientWidth);
    assert.equal(await ui.page.locator('html, .page').evaluateAll(overflows), false, fragment);
  }
});
