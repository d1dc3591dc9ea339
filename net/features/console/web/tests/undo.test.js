// Finding a mistake, and reverting only that.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer, request } from 'node:http';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { buildSync } from 'esbuild';
import { holdNext, open, shutDown } from './harness/browser.js';
import { base64, enableAuth, startCluster, until } from './harness/cluster.js';

const cases = JSON.parse(readFileSync(join(import.meta.dirname, '../../../../../tools/ctl/tests/undo_cases.json'), 'utf8'));

let member;

before(async () => ([member] = await startCluster({ flags: ['--console=write'] })));
after(shutDown);

const folderRange = (folder) => ({ key: base64(`${folder}/`), range_end: base64(`${folder}0`) });

async function contents(folder) {
  const { kvs = [] } = await member.call('kv/range', folderRange(folder));
  return Object.fromEntries(kvs.map(({ key, value = '' }) => [atob(key).slice(folder.length + 1), atob(value)]));
}

/** Returns the revision of each entry. */
async function play(folder, history) {
  const grant = async () => (await member.call('lease/grant', { TTL: 3600 })).ID;
  const leases = { live: await grant(), ended: await grant() };
  const operation = ([name, state]) => {
    const [key, [value, lease]] = [base64(`${folder}/${name}`), [state].flat()];
    return value === null
      ? { request_delete_range: { key } }
      : { request_put: { key, value: base64(value), lease: leases[lease] } };
  };
  const revisions = [];
  for (const entry of history)
    revisions.push((await member.call('kv/txn', { success: Object.entries(entry).map(operation) })).header.revision);
  await member.call('lease/revoke', { ID: leases.ended });
  return revisions;
}

test('the planner passes the cases that it shares with reevectl undo', async (t) => {
  const ui = await open(t, member.console);
  for (const [index, { name, history, revert, rewind, after: expected, kept }] of cases.plans.entries()) {
    const folder = `/case-${index}`;
    const revisions = await play(folder, history);
    await ui.go(`#/keys?prefix=${folder}/`);
    await ui.sees(`${folder}/`, 'h1');
    await ui.click('Undo');
    // An invalid entry clears the preview of the latest change.
    await ui.field('Revisions to revert').fill('x');
    await ui.sees('Enter revisions such as', 'dialog');
    if (revert) await ui.field('Revisions to revert').fill(revert.map((entry) => revisions[entry]).join());
    else await ui.field('Or to this revision').fill(revisions[rewind]);
    await ui.sees('to create', 'dialog');

    const listed = await ui.texts('[aria-label^=Kept] .key');
    assert.equal(listed.join('\n'), kept.map((key) => `${folder}/${key}`).join('\n'), name);
    await ui.submit((await ui.text('dialog')).includes('nothing to undo') ? 'Cancel' : /^(Restore|Delete) /);
    assert.deepEqual(await contents(folder), expected, name);
  }
});

function importApi(name) {
  const entryPoints = [join(import.meta.dirname, `../src/api/${name}.ts`)];
  const [bundle] = buildSync({ entryPoints, bundle: true, format: 'esm', write: false }).outputFiles;
  return import(`data:text/javascript;base64,${base64(bundle.contents)}`);
}

test('revisions match ranges that overlap, in any order', async () => {
  const { ascendingMatcher, parseRevisions } = await importApi('revisions');
  const all = Array.from({ length: 20 }, (_, index) => [index, index]).flat();
  const matching = all.filter(ascendingMatcher(parseRevisions('15,3-9,4-5,8-11,1,15')));
  assert.equal(matching.join(), [1, 3, 4, 5, 6, 7, 8, 9, 10, 11, 15].flatMap((revision) => [revision, revision]).join());
});

test('a burst that may have begun before the search is not listed in part', async () => {
  const { completeBursts, toBursts } = await importApi('bursts');
  const change = (revision, time) => ({ revision, time, created: 0, updated: 0, deleted: 1 });
  const bursts = toBursts([change(11, 5000), change(12, 6000), change(13, 9000)]);
  const listed = (time) => completeBursts(bursts, { revision: 10, time }).map((burst) => burst.revisions);
  assert.deepEqual(listed(3000), ['13']);
  assert.deepEqual(listed(2999), ['13', '11-12']);
});

test('a delete whose response is lost says that it may have been applied, and Undo finds it', async (t) => {
  await member.fill(2, (index) => [`/lost/${index}`, 'old']);
  const ui = await open(t, `${member.console}#/keys?prefix=/lost/`);
  await ui.sees('2 keys', 'header');
  await ui.click('Delete');
  const held = await holdNext(ui, 'kv/txn');
  await ui.attempt('Delete 2 keys');
  const route = await held();
  await route.fetch();
  await route.abort();
  await ui.sees('may have applied it', 'dialog');

  await ui.submit('Cancel');
  await ui.click('Undo');
  await ui.submit('Restore 2 keys');
  assert.deepEqual(await contents('/lost'), { 0: 'old', 1: 'old' });
});

test('bursts pass the cases that they share with reevectl history', async () => {
  const { toBursts } = await importApi('bursts');
  for (const { name, changes, lines } of cases.bursts) {
    const bursts = toBursts(changes.map((change) => ({ created: 0, updated: 0, deleted: 0, ...change })));
    assert.deepEqual(
      bursts.map((burst) => burst.revisions),
      lines,
      name,
    );
  }
});

test('one click undoes a delete, and keeps what others wrote since', async (t) => {
  await member.fill(3, (index) => [`/click/${index}`, 'old']);
  const ui = await open(t, `${member.console}#/keys?prefix=/click/`);
  await ui.sees('3 keys', 'header');
  await ui.click('Delete');
  await ui.submit('Delete 3 keys');
  for (const key of ['1', 'new']) await member.put(`/click/${key}`, 'theirs');
  await ui.takeToast('Undo');
  await ui.sees('Restored 2 keys. Kept 1 key that a later write changed.', '.toast');
  assert.deepEqual(await contents('/click'), { 0: 'old', 1: 'theirs', 2: 'old', new: 'theirs' });

  await ui.takeToast('Undo');
  await ui.sees('Will be deleted (2)', 'dialog');
  await ui.submit('Delete 2 keys');
  await ui.sees('Deleted 2 keys.', '.toast');
  assert.deepEqual(await contents('/click'), { 1: 'theirs', new: 'theirs' });

  await ui.go('#/keys?key=/click/new');
  await ui.sees('theirs', '.code');
  await ui.click('Delete');
  await ui.submit('Delete');
  await ui.takeToast('Undo');
  await ui.sees('Restored 1 key.', '.toast');
  assert.equal(await member.text('/click/new'), 'theirs');
});

test('a revert fits the quota that its result fits', async (t) => {
  await member.put('/full/a', 'old');
  member.ctl('quota', 'set', '/full/', '--keys=1');
  await member.call('kv/txn', {
    success: [{ request_delete_range: { key: base64('/full/a') } }, { request_put: { key: base64('/full/z') } }],
  });
  const ui = await open(t, `${member.console}#/keys?prefix=/full/&tab=changes`);
  await ui.sees('1 created, 1 deleted', 'tr');
  await ui.click('Undo');
  await ui.submit(/^Restore/);
  await until(async () => (await member.text('/full/a')) === 'old');
});

test('Undo opens with the delete, shows its progress, and says how far it got when it is stopped', async (t) => {
  await member.fill(300, (index) => [`/large/${index}`, 'old']);
  await member.call('kv/deleterange', folderRange('/large'));
  const ui = await open(t, `${member.console}#/keys?prefix=/large/`);
  await ui.click('Undo');
  await ui.sees('300 to create', 'dialog');
  await member.put('/large/99', 'short-lived');
  await member.call('kv/deleterange', { key: base64('/large/99') });

  const held = await holdNext(ui, 'kv/txn', 2);
  await ui.attempt('Restore 300 keys');
  await held();
  await ui.sees('129 / 300', 'dialog .gauge');
  assert.ok(await ui.isOnScreen(ui.dialog.locator('.gauge .meter')));
  await ui.click('Stop');
  await ui.sees(/Stopped. Restored 128 keys.*64 keys had no response/, 'dialog');
  assert.equal(Object.keys(await contents('/large')).length, 128);

  await ui.submit('Restore 171 keys');
  await ui.sees('Restored 299 keys. Kept 1 key', '.toast');
  assert.equal(await member.get('/large/99'), undefined);
});

test('a prefix shows its recent changes with their users, and reverts one', async (t) => {
  const [own] = await startCluster({ flags: ['--console=write'] });
  await own.fill(30, (index) => [`/app/${index}`, 'old']);
  enableAuth(own);
  const deleted = JSON.parse(own.ctl('--user=alice:alice-password', 'del', '--prefix', '/app/', '-w=json')).header.revision;
  own.ctl('--user=root:root-password', 'put', '/app/7', 'later');
  const ui = await open(t, `${own.console}#/keys?prefix=/app/`);
  await ui.logIn('root');
  await ui.follow('Recent changes');
  await ui.sees(/\d\d:\d\d:\d\droot1 created\/app\/7/, 'tbody tr:first-child');
  await ui.sees(`alice30 deleted/app/0 …${deleted}`, 'tr');
  await ui.sees('Unknown30 created', 'tr');

  await ui.button('Revert', ui.page.locator('tr', { hasText: 'alice' })).click();
  await ui.sees(/reverts the writes of alice.*later write changed them \(1\)\/app\/7/, 'dialog');
  await ui.submit('Restore 29 keys');
  await ui.sees(/root(29|30) created/, 'tbody tr:first-child');
  assert.equal(own.ctl('--user=root:root-password', 'get', '/app/7', '--print-value-only'), 'later\n');
});

test('Undo acts on the change that the page shows and names a delete, and History restores a version', async (t) => {
  const first = await member.put('/shown/key', 'one');
  const second = await member.put('/shown/key', 'two');
  const ui = await open(t, `${member.console}#/keys?key=/shown/key&tab=history`);
  await ui.sees(`Changes in revision ${second}`);
  assert.equal(await ui.button('Restore this version').count(), 0);
  const third = await member.put('/shown/key', 'theirs');
  await ui.sees(`Mod revision${third}`);
  await ui.click('Undo');
  await ui.sees('a later write changed them (1)', 'dialog');
  await ui.submit('Cancel');

  await ui.follow(new RegExp(`^Revision ${first} `));
  await ui.sees(`Changes in revision ${first}`);
  await ui.click('Restore this version');
  await ui.submit('Restore 1 key');
  assert.equal(await member.text('/shown/key'), 'one');

  // Without new reads, the page keeps showing the restored value.
  await ui.follow('Value');
  await ui.sees('Version4');
  await ui.sees('one', '.code');
  await ui.page.route('**/kv/range', (route) => route.request().postDataJSON().keys_only || route.fallback());
  await member.put('/shown/key', 'unseen');
  await ui.click('Undo');
  await ui.sees(/nothing to undo.*a later write changed them \(1\)/, 'dialog');

  const created = await member.put('/shown/new', 'one');
  const other = await open(t, `${member.console}#/keys?key=/shown/new&tab=history`);
  await other.sees(`Changes in revision ${created}`);
  await other.click('Undo');
  await other.button('Delete 1 key').waitFor();
});

/** A proxy that passes on only the first line of a stream. The test sends the rest, or ends the stream without it. */
async function startStallingProxy(t) {
  const stalled = [];
  const relay = (response, outgoing) => {
    outgoing.writeHead(response.statusCode, response.headers);
    let text = '';
    const readFirstLine = (chunk) => {
      const end = (text += chunk).indexOf('\n') + 1;
      if (!end) return;
      response.off('data', readFirstLine).pause();
      outgoing.write(text.slice(0, end));
      const resume = () => outgoing.write(text.slice(end), () => response.pipe(outgoing));
      stalled.push({ resume, end: () => outgoing.end() });
    };
    if (/(watch|replay)$/.test(response.req.path)) response.on('data', readFirstLine);
    else response.pipe(outgoing);
  };
  const server = createServer((incoming, outgoing) => {
    const { method, headers } = incoming;
    const forwarded = request(member.url + incoming.url, { method, headers }, (response) => relay(response, outgoing));
    incoming.pipe(forwarded.on('error', () => outgoing.destroy()));
    outgoing.on('close', () => forwarded.destroy());
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  return { url: `http://127.0.0.1:${server.address().port}/console/`, next: () => until(() => stalled.shift()) };
}

test('Undo waits through a stall, and does not plan from a history that ends early', async (t) => {
  await member.put('/stall/key', 'old');
  await member.put('/stall/key', 'new');
  await member.put('/unrelated', '');
  const proxy = await startStallingProxy(t);
  const ui = await open(t, `${proxy.url}#/keys?key=/stall/key`);
  await ui.page.clock.install();
  await ui.sees('new', '.code');
  await ui.click('Undo');
  (await proxy.next()).end();
  await ui.sees('did not confirm that it has sent the whole history', 'dialog');

  await ui.button('Retry', ui.dialog).click();
  const stream = await proxy.next();
  await ui.page.clock.runFor(7000);
  stream.resume();
  await ui.sees('new → old', 'dialog');
});

test('a large delete has its own row, and a row of several revisions can be opened', async (t) => {
  await member.fill(12, (index) => [`/rows/${index < 10 ? 'many' : 'token'}/${index}`, 'old']);
  await member.call('kv/deleterange', folderRange('/rows/many'));
  for (const index of [10, 11]) await member.call('kv/deleterange', { key: base64(`/rows/token/${index}`) });
  const ui = await open(t, `${member.console}#/keys?prefix=/rows/&tab=changes`);
  // The two small deletes share a row only if no pause separates them.
  await ui.page.route('**/revision-times', (route) => route.fulfill({ json: {} }));
  await ui.page.reload();
  await ui.sees('10 deleted/rows/many/0', 'tr');
  await ui.click('List these revisions');
  await ui.button('Revert', ui.page.locator('[aria-label=Revisions] tr', { hasText: '/rows/token/10' })).click();
  await ui.submit('Restore 1 key');
  assert.deepEqual(await contents('/rows'), { 'token/10': 'old' });
});
