// Editing with --console=write.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before, test } from 'node:test';
import { open, shutDown } from './harness/browser.js';
import { base64, startCluster } from './harness/cluster.js';

let member;

before(async () => ([member] = await startCluster({ flags: ['--console=write'] })));
after(shutDown);

const count = async (folder) => {
  const range = { key: base64(`${folder}/`), range_end: base64(`${folder}0`), count_only: true };
  return Number((await member.call('kv/range', range)).count ?? 0);
};

test('a key is created, edited, given a TTL and deleted', async (t) => {
  const ui = await open(t, member.console);
  await ui.sees('The store is empty');
  await ui.click('New key');
  await ui.submit('Save', { Key: '/a/\\xff键', Value: '你好', 'TTL in seconds': '900' });
  const key = Buffer.concat([Buffer.from('/a/'), Buffer.from([0xff]), Buffer.from('键')]);
  const { lease } = await member.get(key);
  await ui.row('\\xff键').waitFor();
  await ui.click('Edit');
  assert.equal(await ui.field('Value').inputValue(), '你好');
  await ui.submit('Save', { Value: 'second' });
  assert.equal((await member.get(key)).lease, lease, 'an edit keeps the lease');
  await ui.sees('second', '.code');
  await ui.click('Set TTL');
  await ui.submit('Save', { 'TTL in seconds': '7200' });
  assert.equal((await member.call('lease/timetolive', { ID: (await member.get(key)).lease })).grantedTTL, '7200');
  await ui.sees(/1h 59m|2h 0m/);
  await ui.click('Set TTL');
  await ui.submit('Remove TTL');
  assert.deepEqual([(await member.get(key)).lease, await member.text(key)], [undefined, 'second']);
  await ui.sees('LeaseNone');
  await ui.click('Delete');
  await ui.submit('Delete');
  assert.equal(await member.get(key), undefined);
});

test('a delete that races with another client shows a conflict', async (t) => {
  await member.put('/race', 'base');
  const ui = await open(t, `${member.console}#/keys?key=/race`);
  await ui.click('Delete');
  await member.put('/race', 'keep me');
  await ui.attempt('Delete');
  await ui.sees('Conflict', 'dialog');
  assert.equal(await member.text('/race'), 'keep me');
});

test('saving keeps every byte, and a refused value stays in the editor', async (t) => {
  const ui = await open(t, member.console);
  const values = [
    '\ufeffa\r\nb\r\n',
    'a\r\nb\nc\r',
    '\n\tx ',
    Buffer.from([0xff, 0, 0x80]),
    `${'x'.repeat(149)}\n`.repeat(10_000),
  ];
  for (const [index, value] of values.entries()) {
    await member.put(`/bytes/${index}`, value);
    await ui.go(`#/keys?key=/bytes/${index}`);
    await ui.sees(`${index}`, 'h1');
    await ui.click('Edit');
    await ui.submit('Save');
    const saved = await member.get(`/bytes/${index}`);
    assert.ok(saved.version === '2' && saved.value.equals(Buffer.from(value)), `value ${index}`);
  }
  await ui.go('#/keys?key=/bytes/3');
  await ui.sees('3', 'h1');
  await ui.click('Edit');
  await ui.attempt('Save', { Value: 'not base64!' });
  await ui.sees('not valid base64', 'dialog');
  assert.equal(await ui.field('Value').inputValue(), 'not base64!');
});

test('deleting a prefix previews it, and stops if keys were added since', async (t) => {
  await member.fill(150, (index) => [`/old/${index}`, '']);
  await member.put('/older', 'stays');
  const ui = await open(t, `${member.console}#/keys?prefix=/old/`);
  await ui.click('Delete');
  await ui.sees('These keys will be deleted (150)', 'dialog');
  await member.put('/old/unseen', '');
  await ui.attempt('Delete 150 keys');
  await ui.sees('Keys were added after the preview');
  assert.equal(await count('/old'), 151);
  await ui.review();
  await ui.submit('Delete 151 keys');
  assert.deepEqual([await count('/old'), await member.text('/older')], [0, 'stays']);
});

test('an export equals that of reevectl, and an import restores it', async (t) => {
  const { ID } = await member.call('lease/grant', { TTL: 900 });
  await member.fill(200, (index) => [`/e/${index}`, `值 ${index}\n`]);
  await member.put(Buffer.from('/e/\xff', 'latin1'), Buffer.from([0xfe, 0]), ID);
  const expected = member.ctl('export', '/e/');
  const ui = await open(t, `${member.console}#/keys?prefix=/e/`);
  await ui.click('Export');
  assert.equal(readFileSync(await ui.download(() => ui.submit('Export')), 'utf8'), expected);
  await member.call('lease/revoke', { ID });
  member.ctl('del', '/e/', '--prefix');
  await member.put('/e/5', 'newer');
  await ui.click('Import');
  await ui.choose(`${expected}{"key":"/e/bad"}\n`);
  await ui.sees('Line 202', 'dialog');
  assert.ok(await ui.button('Import', ui.dialog).isDisabled());
  await ui.choose(`\ufeff${expected.replaceAll('}\n', '}\r\n')}`);
  await ui.submit('Import');
  await ui.sees('200 written, 1 skipped');
  assert.equal(await member.text('/e/5'), 'newer');
  await ui.click('Import');
  await ui.choose(expected);
  await ui.page.getByLabel('Overwrite existing keys').check();
  await ui.submit('Import');
  assert.equal(member.ctl('export', '/e/'), expected);
});

test('small and negative lease IDs are imported, exported and shown as by reevectl', async (t) => {
  const ids = ['000000000000002a', '-00000000000002a', '7fffffffffffffff', '-8000000000000000'];
  const lines = (leases) =>
    leases.map((lease, index) => `${JSON.stringify({ key: `/ids/${index}`, value: '', lease, ttl: 900 })}\n`).join('');
  const ui = await open(t, `${member.console}#/keys?prefix=/ids/`);
  await ui.click('Import');
  // Earlier releases of reevectl exported a negative ID in two's complement.
  await ui.choose(lines([...ids, 'fffffffffffffffe']));
  await ui.submit('Import');
  await ui.sees('5 written');
  const expected = lines([...ids, '-000000000000002']);
  assert.equal(member.ctl('export', '/ids/'), expected);
  await ui.click('Export');
  assert.equal(readFileSync(await ui.download(() => ui.submit('Export')), 'utf8'), expected);
  await ui.go('#/leases');
  await ui.sees(/-8000000000000000.*-00000000000002a.*-000000000000002.*000000000000002a.*7fffffffffffffff/, 'tbody');
  for (const [index, id] of ids.entries()) {
    await ui.go('#/leases');
    await ui.follow(id);
    await ui.sees(id, 'h1');
    await ui.sees(`/ids/${index}`);
  }
});

test('a lease is granted, listed and revoked with its keys', async (t) => {
  const ui = await open(t, `${member.console}#/leases`);
  await ui.click('Grant a lease');
  await ui.submit('Grant', { 'TTL in seconds': '4000' });
  await ui.sees('Attached keys');
  const hex = await ui.text('h1');
  await member.put('/leased', '', `${BigInt(`0x${hex}`)}`);
  await ui.go('#/leases');
  await ui.sees(`${hex}1h 6m`, 'tr');
  await ui.follow(hex);
  await ui.click('Revoke');
  await ui.sees('This also deletes 1 key');
  await ui.submit('Revoke');
  assert.equal(await member.get('/leased'), undefined);
});

test('undo restores a prefix and a deleted key, but not a key that changes after the preview', async (t) => {
  const put = (key, value) => member.call('kv/put', { key: base64(key), value: base64(value) });
  await put('/undo/changed', 'old');
  await put('/undo/busy', 'old');
  const { revision } = (await put('/undo/deleted', 'old')).header;
  await member.call('kv/deleterange', { key: base64('/undo/deleted') });
  for (const key of ['changed', 'busy', 'added']) await put(`/undo/${key}`, 'new');
  const ui = await open(t, member.console);
  await ui.go('#/keys?prefix=/undo/');
  await ui.sees('3 keys');
  await ui.click('Undo');
  await ui.field('Go back to this time').fill('2001-01-01T00:00');
  await ui.sees('does not know the revision at that time', 'dialog');
  await ui.field('Or to this revision').fill(revision);
  await ui.sees('Will be deleted (1)/undo/addednew', 'dialog');
  assert.match(await ui.text('dialog'), /Will be changed.*Revision \d+ · .*\d\d:\d\d:\d\d.*Will be created/);
  await put('/undo/busy', 'newest');
  await ui.attempt('Restore 3 keys and delete 1 key');
  await ui.sees('Not restored: 1 key. /undo/busy: It changed after the preview.', 'dialog');
  const values = await Promise.all(['changed', 'deleted', 'busy'].map((key) => member.text(`/undo/${key}`)));
  assert.deepEqual([values, await count('/undo')], [['old', 'old', 'newest'], 3]);
  await ui.sees('newest → old', 'dialog');
  await ui.repeatEverything('Restore 1 key');
  await ui.click('Cancel');

  await ui.go('#/keys?key=/undo/added');
  await ui.sees('Key not found');
  await ui.click('Undo');
  await ui.submit('Restore 1 key', { 'Or to this revision': `${Number(revision) + 4}` });
  assert.equal(await member.text('/undo/added'), 'new');
});

test('the undo preview has values and counts, skips live leases, and keeps its buttons on screen', async (t) => {
  const put = (key, value, lease) => member.call('kv/put', { key: base64(key), value: base64(value), lease });
  let revision;
  for (let number = 0; number < 30; number++) ({ revision } = (await put(`/many/${number % 2}/${number}`, 'good')).header);
  await member.call('kv/deleterange', { key: base64('/many/0/'), range_end: base64('/many/00') });
  for (let number = 1; number < 60; number += 2) await put(`/many/1/${number}`, 'bad');
  await put('/many/lock', 'held', (await member.call('lease/grant', { TTL: 3600 })).ID);
  const ui = await open(t, member.console);
  await ui.go('#/keys?prefix=/many/');
  await ui.sees('31 keys');
  await ui.click('Undo');
  await ui.field('Or to this revision').fill(revision);
  await ui.sees('15 to create, 15 to change, 15 to delete, 0 unchanged', 'dialog');
  await ui.sees('/many/1/1bad → good', 'dialog');
  await ui.sees('Skipped, because of a live lease (1)/many/lock', 'dialog');
  const action = 'Restore 30 keys and delete 15 keys';
  assert.ok(await ui.isOnScreen(ui.button(action)));
  await ui.submit(action);
  assert.equal(await member.text('/many/lock'), 'held');
  await ui.click('Undo');
  await ui.field('Or to this revision').fill(revision);
  await ui.page.getByRole('checkbox').check();
  await ui.submit('Delete 1 key');
  assert.equal(await count('/many'), 30);
});

test('undo reverts the change that the history shows, and explains what it cannot do', async (t) => {
  const put = async (key, value) => (await member.call('kv/put', { key: base64(key), value: base64(value) })).header.revision;
  const claim = (owner) => JSON.stringify({ metadata: { uid: 'claim', ownerReferences: [{ uid: owner }] } });
  const owned = await put('/registry/claims/shop/data', claim('old'));
  await put('/registry/claims/shop/data', claim('new'));
  await put('/setting', 'good');
  const bad = await put('/setting', 'bad');
  const ui = await open(t, member.console);
  await ui.go(`#/keys?key=/setting&tab=history&revision=${bad}`);
  await ui.sees(`Changes in revision ${bad}`);
  await ui.click('Undo');
  await ui.sees('good', 'dialog .added');
  await ui.submit('Restore 1 key');
  assert.equal(await member.text('/setting'), 'good');

  await ui.go('#/keys?prefix=/registry/claims/');
  await ui.sees('1 key', 'header');
  await ui.click('Undo');
  await ui.field('Or to this revision').fill(owned);
  await ui.sees('Use reevectl undo, which checks their owners', 'dialog');
  assert.ok(await ui.button('Restore 1 key').isDisabled());
  await member.call('kv/compaction', { revision: bad });
  await ui.field('Or to this revision').fill('1');
  await ui.sees('Revision 1 has been compacted', 'dialog');

  await ui.page.route('**/revision-at', (route) => route.fulfill({ json: { revision: bad, may_be_stale: true } }));
  await ui.field('Go back to this time').fill('2001-01-01T00:00');
  await ui.sees('may have missed later writes', 'dialog');

  const hourAhead = (route) => ({
    revision: String(route.request().postDataJSON().time_ms),
    now_ms: String(Date.now() + 3_600_000),
  });
  await ui.page.route('**/revision-at', (route) => route.fulfill({ json: hourAhead(route) }));
  await ui.field('Go back to this time').fill('2001-01-01T00:01');
  await ui.sees('differs from yours by 3600 s', 'dialog');
});

test('two long lists of keys do not cover the buttons of the delete dialog', async (t) => {
  await member.fill(60, (index) => [`/team${index % 2 ? 's' : ''}/${index}`, '']);
  const ui = await open(t, `${member.console}#/keys?prefix=/team`);
  await ui.click('Delete');
  await ui.sees('outside the folder will be deleted too (30)', 'dialog');
  for (const action of ['Cancel', 'Delete 60 keys']) assert.ok(await ui.isOnScreen(ui.button(action)), action);
  await ui.submit('Delete 60 keys');
  assert.equal(await count('/teams'), 0);
});
