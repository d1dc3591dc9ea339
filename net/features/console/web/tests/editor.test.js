// The editor never loses or changes what was typed or stored. The release tier runs this file in Firefox too.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { holdNext, open, shutDown } from './harness/browser.js';
import { base64, startCluster } from './harness/cluster.js';

let member;

before(async () => ([member] = await startCluster({ flags: ['--console=write'] })));
after(shutDown);

async function edit(t, key, value, lease) {
  await member.put(key, value, lease);
  const ui = await open(t, `${member.console}#/keys?key=${key}`);
  await ui.click('Edit');
  return ui;
}

test('no repeated click or key press overwrites the write of another client', async (t) => {
  const ui = await edit(t, '/repeat', 'base');
  await member.put('/repeat', 'theirs');
  await ui.attempt('Save', { Value: 'mine' });
  await ui.sees('theirs', 'dialog .removed');
  await ui.repeatEverything('Overwrite');
  await ui.field('Value').fill('mine, edited');
  await ui.sees('mine, edited', 'dialog .added');
  assert.equal(await member.text('/repeat'), 'theirs');

  await member.put('/repeat', 'theirs again');
  await ui.review();
  await ui.attempt('Overwrite');
  await ui.sees('theirs again', 'dialog .removed');
  await ui.repeatEverything('Overwrite');
  assert.equal(await member.text('/repeat'), 'theirs again');
  await ui.review();
  await ui.submit('Overwrite');
  assert.equal(await member.text('/repeat'), 'mine, edited');
});

test('a new key whose name exists says so, and replaces nothing', async (t) => {
  await member.put('/taken', 'kept');
  const ui = await open(t, member.console);
  await ui.click('New key');
  await ui.attempt('Save', { Key: '/taken', Value: 'new' });
  await ui.sees('A key with this name already exists', 'dialog');
  await ui.repeatEverything('Overwrite');
  await ui.submit('Save', { Key: '/free' });
  assert.deepEqual([await member.text('/taken'), await member.text('/free')], ['kept', 'new']);
});

test('a change of the encoding keeps the bytes, and mixed line ends are edited as text', async (t) => {
  const ui = await edit(t, '/mixed', 'a=1\r\nb=2\n');
  const shown = async (label) => {
    await ui.field('Edit as').selectOption({ label });
    return ui.field('Value').inputValue();
  };
  assert.equal(await ui.field('Value').inputValue(), 'a=1\\x0d\nb=2\n');
  assert.equal(await shown('Base64'), base64('a=1\r\nb=2\n'));
  assert.equal(await shown('Text'), 'a=1\\x0d\nb=2\n');
  await ui.sees('so it is shown with escapes', 'dialog');
  await ui.submit('Save', { Value: 'a=1\\x0d\nb=3\n' });
  assert.equal(await member.text('/mixed'), 'a=1\r\nb=3\n');

  await ui.click('New key');
  await ui.field('Value').fill('键\\n');
  assert.equal(await shown('Base64'), base64('键\\n'));
  await ui.field('Value').fill('not base64!');
  assert.equal(await shown('Text'), 'not base64!');
  await ui.sees('not valid base64', 'dialog');
  assert.equal(await ui.field('Edit as').inputValue(), 'base64');
});

test('Esc closes an unchanged editor, and asks before it drops a draft', async (t) => {
  const ui = await edit(t, '/escape', 'base');
  await ui.page.keyboard.press('Escape');
  await ui.dialog.waitFor({ state: 'detached' });
  await ui.click('Edit');
  await ui.field('Value').fill('draft');
  for (let press = 0; press < 4; press++) await ui.page.keyboard.press('Escape');
  await ui.click('Keep editing');
  assert.equal(await ui.field('Value').inputValue(), 'draft');
  await ui.button('Cancel').dblclick();
  assert.equal(await ui.field('Value').inputValue(), 'draft');
  // Firefox's driver sends two single clicks, and the second one lands on "Keep editing".
  if (await ui.button('Cancel').count()) await ui.click('Cancel');
  await ui.submit('Discard changes');
  assert.equal(await member.text('/escape'), 'base');
});

test('text that is typed during a slow save is kept', async (t) => {
  const ui = await edit(t, '/slow', 'base');
  const held = await holdNext(ui, 'kv/txn');
  await ui.attempt('Save', { Value: 'first' });
  await ui.field('Value').fill('first, second');
  await (await held()).continue();
  await ui.sees('without what you typed during the save', 'dialog');
  assert.equal(await member.text('/slow'), 'first');
  await ui.submit('Save');
  assert.equal(await member.text('/slow'), 'first, second');
});

test('a slow save can be stopped, and the draft stays', async (t) => {
  const ui = await edit(t, '/stopped', 'base');
  const held = await holdNext(ui, 'kv/txn');
  await ui.attempt('Save', { Value: 'draft' });
  const route = await held();
  await ui.click('Stop');
  await ui.sees('Stopped. The key does not show this save', 'dialog');
  await route.continue().catch(() => 'the request is gone');
  assert.equal(await ui.field('Value').inputValue(), 'draft');
  assert.equal(await member.text('/stopped'), 'base');
});

test('a save whose response is lost, or that is applied late, is no conflict', async (t) => {
  const ui = await edit(t, '/lost', 'base');
  const apply = (value) => member.put('/lost', value);
  let held = await holdNext(ui, 'kv/txn');
  await ui.attempt('Save', { Value: 'applied' });
  await apply('applied');
  await (await held()).abort();
  await ui.sees('Saved', '.toast');

  await ui.sees('applied', '.code');
  await ui.click('Edit');
  held = await holdNext(ui, 'kv/txn');
  await ui.attempt('Save', { Value: 'late' });
  await (await held()).abort();
  await ui.sees('did not confirm this save', 'dialog');
  await apply('late');
  await ui.submit('Save', { Value: 'later' });
  assert.equal(await member.text('/lost'), 'later');
});

test('a key whose lease has ended comes back only with a TTL', async (t) => {
  const { ID } = await member.call('lease/grant', { TTL: 700 });
  const ui = await edit(t, '/leased', 'base', ID);
  await ui.field('Value').fill('draft');
  await member.call('lease/revoke', { ID });
  await ui.attempt('Save');
  await ui.sees('The lease of this key has ended', 'dialog');
  await ui.review();
  await ui.attempt('Create again', { 'TTL in seconds': '' });
  assert.equal(await member.get('/leased'), undefined);
  await ui.submit('Create again', { 'TTL in seconds': '800' });
  assert.equal((await member.call('lease/timetolive', { ID: (await member.get('/leased')).lease })).grantedTTL, '800');
});

test('New key stores what it shows: pasted base64, no lease without a TTL, and the line ends of its diff', async (t) => {
  await member.put('/shown', '{\r\n  "a": 1\r\n}', (await member.call('lease/grant', { TTL: 700 })).ID);
  const ui = await open(t, member.console);
  const value = '{\n  "a": 2\n}';
  await ui.click('New key');
  await ui.attempt('Save', { Key: '/shown', Value: base64(value), 'Edit as': { option: 'Base64' } });
  await ui.sees('"a": 2', 'dialog .added');
  await ui.sees('{␍', 'dialog .removed');
  await ui.review();
  await ui.submit('Overwrite');
  assert.deepEqual([await member.text('/shown'), (await member.get('/shown')).lease], [value, undefined]);

  await ui.click('Edit');
  await ui.field('Value').fill('word');
  for (const label of ['Base64', 'Text']) await ui.field('Edit as').selectOption({ label });
  await ui.submit('Save');
  assert.equal(await member.text('/shown'), 'word');
});
