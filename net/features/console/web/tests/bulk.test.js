// Dialogs that act on many keys show all of them, and say what they could not do.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before, test } from 'node:test';
import { holdNext, open, shutDown } from './harness/browser.js';
import { startCluster } from './harness/cluster.js';

let member;

before(async () => ([member] = await startCluster({ flags: ['--console=write', '--max-request-bytes=100000'] })));
after(shutDown);

const lines = (records) => records.map((record) => `${JSON.stringify(record)}\n`).join('');

test('the preview of a delete lists every key, and the neighbors of a folder first', async (t) => {
  await member.fill(450, (index) => [`shop/${index}`, '']);
  for (const key of ['shop0', 'shopping/a']) await member.put(key, '');
  const ui = await open(t, `${member.console}#/keys?search=shop`);
  await ui.sees('452 keys');
  await ui.click('Delete');
  await ui.sees('Undo can restore this', 'dialog');
  const [neighbors, folder] = await ui.texts('.key-list > div');
  assert.deepEqual([neighbors, folder.match(/shop\//g).length], ['shop0\nshopping/a', 450]);
  assert.ok(await ui.isOnScreen(ui.page.getByText('shopping/a')));

  await ui.page.keyboard.press('Control+Enter');
  await ui.secondClick('Delete 452 keys');
  await member.put('shop/unseen', '');
  await ui.attempt('Delete 452 keys');
  await ui.sees('shop/unseen', 'dialog');
  await ui.repeatEverything('Delete 453 keys');
  assert.equal(await member.text('shop0'), '');
});

test('a delete says when Undo cannot follow', async (t) => {
  await member.fill(5001, (index) => [`/large/${index}`, '']);
  await member.put('/owned/pod', JSON.stringify({ metadata: { uid: 'pod', ownerReferences: [{ uid: 'owner' }] } }));
  await member.put('/locks/a', '', (await member.call('lease/grant', { TTL: 900 })).ID);
  const ui = await open(t, member.console);
  for (const [path, warning] of [
    ['prefix=/large/', 'too much data for Undo'],
    ['prefix=/owned/', 'Kubernetes objects that have owners'],
    ['key=/locks/a', 'only until the lease ends'],
  ]) {
    await ui.go(`#/keys?${path}`);
    await ui.sees(path.split('/').findLast(Boolean), 'h1');
    await ui.click('Delete');
    await ui.sees(warning, 'dialog [role=alert]');
    await ui.click('Cancel');
  }
});

test('revoking a lease deletes only the keys that the dialog has shown', async (t) => {
  const { ID } = await member.call('lease/grant', { TTL: 900 });
  const attach = (...names) => Promise.all(names.map((name) => member.put(`/attached/${name}`, '', ID)));
  await attach(1, 2, 3);
  const ui = await open(t, `${member.console}#/leases?id=${BigInt(ID).toString(16)}`);
  await ui.click('Revoke');
  await ui.sees('This also deletes 3 keys', 'dialog');
  await attach(4, 5, 6, 7, 8);
  await ui.attempt('Revoke');
  await ui.sees(/deletes 8 keys.*\/attached\/8/s, 'dialog');
  await ui.repeatEverything('Revoke');
  assert.equal(await member.text('/attached/8'), '');
  await ui.review();
  await ui.submit('Revoke');
  assert.equal(await member.get('/attached/8'), undefined);
});

test('a value at the size limit is exported and imported', async (t) => {
  const fits = (size) => member.put('/limit/a', 'x'.repeat(size)).catch(() => false);
  let size = 100_000;
  while (!(await fits(size))) size--;
  const ui = await open(t, `${member.console}#/keys?prefix=/limit/`);
  await ui.click('Export');
  const file = readFileSync(await ui.download(() => ui.submit('Export')));
  member.ctl('del', '/limit/a');
  for (const summary of ['1 written, 0 skipped', '0 written, 1 skipped']) {
    await ui.click('Import');
    await ui.choose(file);
    await ui.submit('Import');
    await ui.sees(summary);
  }
  assert.equal((await member.text('/limit/a')).length, size);
});

test('an import names the line or the key that fails, and skips keys whose lease has ended', async (t) => {
  const ui = await open(t, member.console);
  await ui.click('Import');
  for (const [file, message] of [
    [lines([{ key: 'a', value_base64: '!' }]), 'Line 1: "value_base64" is not valid base64. Correct the file'],
    ['\n[', 'Line 2: expected one JSON object per line'],
    [Buffer.from([0x7b, 0xc3, 0x28]), 'not UTF-8 or UTF-16'],
  ]) {
    await ui.choose(file);
    await ui.sees(message, 'dialog');
  }
  const records = Array.from({ length: 20 }, (_, index) => ({
    key: `/in/${index}`,
    value: index === 13 ? 'x'.repeat(100_000) : '',
  }));
  await ui.choose(lines([{ key: '/in/lock', value: '', lease: '2a' }, ...records]));
  await ui.attempt('Import');
  await ui.sees(/The key \/in\/13 was not imported.*size limit.*13 written, 1 skipped \(1 whose lease has ended\)/, 'dialog');
  assert.doesNotMatch(await ui.text('dialog'), /etcdserver/);
  assert.equal(await member.get('/in/lock'), undefined);
});

test('an import that is stopped says how far it got, and continues from there', async (t) => {
  const ui = await open(t, member.console);
  await ui.click('Import');
  await ui.choose(lines(Array.from({ length: 100 }, (_, index) => ({ key: `/stopped/${index}`, value: '' }))));
  const held = await holdNext(ui, 'kv/txn', 1);
  await ui.attempt('Import');
  await held();
  await ui.click('Stop');
  await ui.sees(/Stopped.*64 written/, 'dialog');
  await ui.submit('Import');
  await ui.sees('100 written, 0 skipped');
});
