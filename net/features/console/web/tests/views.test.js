// Each view is current and complete, or says that it is not.
import assert from 'node:assert/strict';
import { readFileSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { open, shutDown } from './harness/browser.js';
import { base64, startCluster, until } from './harness/cluster.js';

let member;

before(async () => ([member] = await startCluster({ flags: ['--console=write'] })));
after(shutDown);

const remove = async (key) => (await member.call('kv/deleterange', { key: base64(key) })).header.revision;

test('history shows a line feed at the end, and continues past a delete', async (t) => {
  const first = await member.put('/story', 'one');
  const second = await member.put('/story', 'one\n');
  const deleted = await remove('/story');
  await member.put('/story', 'two');
  const ui = await open(t, `${member.console}#/keys?key=/story&tab=history&revision=${second}`);
  await ui.sees('one␊', '.added');
  await ui.follow(new RegExp(`^Revision ${deleted} .*Deleted$`));
  await ui.sees('This revision deleted the key');
  await ui.sees('one', '.removed');

  await remove('/story');
  await ui.go('#/keys?key=/story');
  await ui.sees('Key not found');
  await ui.follow('History');
  await ui.sees(`Revision ${first}`, '.history .list');
  assert.deepEqual(await ui.texts('.history .badge'), ['Deleted', 'v1', 'Deleted', 'v2', 'v1']);
  await member.call('kv/compaction', { revision: second });
  await ui.page.reload();
  await ui.sees('Older revisions have been compacted');
  assert.deepEqual(await ui.texts('.history .badge'), ['Deleted', 'v1', 'Deleted', 'v2']);
});

test('history shows and restores a version that is older than the compaction', async (t) => {
  await member.put('/kept', 'first');
  const old = await member.put('/kept', 'second');
  await member.call('kv/compaction', { revision: await member.put('/other', '') });
  const ui = await open(t, `${member.console}#/keys?key=/kept&tab=history`);
  await ui.sees('second', '.added');
  await ui.sees('The previous version has been compacted');

  await member.put('/kept', 'third');
  await ui.click('Restore this version');
  await ui.submit('Restore 1 key');
  assert.equal(await member.text('/kept'), 'second');
  await ui.go(`#/keys?key=/kept&tab=history&revision=${old - 1}`);
  await ui.sees('This revision has been compacted');
});

test('usage follows Refresh, and shows the prefixes with the most keys', async (t) => {
  await member.fill(25, (index) => [`/u/big-${index}/a`, 'x'.repeat(10_000)]);
  await member.fill(300, (index) => [`/u/many/${index}`, '']);
  const ui = await open(t, `${member.console}#/usage?prefix=/u/`);
  await ui.sees('Other keys305', '[aria-label=Space] tbody tr:nth-child(21)');
  await ui.follow('By keys');
  await ui.sees('many/300', '[aria-label=Space] tbody tr:first-child');
  await member.put('/u/many/new', '');
  await ui.click('Refresh');
  await ui.sees('many/301', '[aria-label=Space] tbody tr:first-child');
});

test('usage shows a prefix against its quota, and a save beyond it names the limit', async (t) => {
  await member.put('/<b>q/1', 'x');
  member.ctl('quota', 'set', '/<b>q/', '--keys=1', '--bytes=1kB');
  const ui = await open(t, `${member.console}#/usage`);
  await ui.sees('/<b>q/136 B / 1 kB1 / 1', '[aria-label=Quotas] tbody tr');
  await ui.go('#/keys');
  await ui.click('New key');
  await ui.attempt('Save', { Key: '/<b>q/2' });
  await ui.sees('A quota is used up: "/<b>q/" is limited to 1 key.');
});

test('the tree shows the open key after a link, a reload and a save, however far down it is', async (t) => {
  await member.fill(1500, (index) => [`/far/${String(index).padStart(4, '0')}`, '']);
  const ui = await open(t, `${member.console}#/keys?key=/far/0250`);
  const isShown = (name) => until(() => ui.isOnScreen(ui.row(name).and(ui.page.locator('[aria-selected=true]'))));
  await isShown('0250');
  await ui.go('#/keys?key=/far/1400');
  await isShown('1400');
  await ui.page.reload();
  await isShown('1400');
  await ui.click('New key');
  await ui.submit('Save', { Key: '/far/1200-new' });
  await isShown('1200-new');
  await ui.page.getByText('Show earlier keys').click();
  await ui.row('0000').waitFor();
});

test('ten tabs follow the store, and can still read it', async (t) => {
  const tabs = [await open(t, `${member.console}#/live?prefix=/tabs/`)];
  for (let index = 1; index < 10; index++) {
    await tabs.at(-1).sees('Watching');
    tabs.push(await tabs[0].newTab(`${member.console}#/${index % 2 ? 'usage' : 'live'}?prefix=/tabs/`));
  }
  await tabs.at(-1).sees('Watching');
  for (let index = 0; index < 7; index++) await member.put(`/tabs/a/${index}`, 'seen');
  for (const [index, tab] of tabs.entries())
    await (index % 2 ? tab.sees(/^a\/7/, '[aria-label=Writes] tr') : tab.sees(/^7 in total/, '.total'));
  await tabs[0].go('#/keys?key=/tabs/a/0');
  await tabs[0].sees('seen', '.code');
  for (const tab of tabs) await tab.sees('Connected', '.connection');
});

test('Live dates replayed events by the cluster, and shows a gap', async (t) => {
  const ui = await open(t, `${member.console}#/live?prefix=/gap/`);
  const whileDisconnected = async (act) => {
    await ui.page.route('**/v3/watch', (route) => route.abort());
    await member.process.kill();
    await member.start();
    await ui.sees('Connecting…');
    await act();
    await ui.page.unroute('**/v3/watch');
  };
  await ui.sees('Watching');
  let time;
  await whileDisconnected(async () => {
    const body = JSON.stringify({ revisions: [await member.put('/gap/replayed', '')] });
    const request = { method: 'POST', headers: { 'x-reeve-console': '1' }, body };
    time = Number((await (await fetch(`${member.console}api/v3/journal/revision-times`, request)).json()).times_ms[0]);
    await until(() => Date.now() > time + 1000);
  });
  await ui.sees(new RegExp(`^${new Date(time).toTimeString().slice(0, 8)}Created/gap/replayed`), 'tr');

  let lost;
  await whileDisconnected(async () => {
    lost = await member.put('/gap/lost', '');
    await member.call('kv/compaction', { revision: await member.put('/gap/kept', '') });
  });
  await ui.sees(`Events of revisions ${lost} to ${lost} may be missing`);
  await ui.sees('/gap/kept', 'tr');
  await ui.sees('Watching, with a gap', '.badge.warn');
});

test('findings and their remedies are on the first screen, in the language of the page', async (t) => {
  const { header } = await member.call('maintenance/status');
  await member.call('maintenance/alarm', { action: 'ACTIVATE', memberID: header.member_id, alarm: 'NOSPACE' });
  const ui = await open(t, `${member.console}#/cluster`, { locale: 'zh-CN' });
  await ui.sees(`成员 ${BigInt(header.member_id).toString(16)} 有 NOSPACE 告警`, '.findings b');
  assert.ok(await ui.isOnScreen(ui.page.locator('.findings p', { hasText: '然后运行 reevectl alarm disarm' })));
  await ui.go('#/keys');
  await ui.click('新建键');
  await ui.attempt('保存', { 键: '/refused' });
  await ui.sees('存储已达到配额', 'dialog');
});

test('each phrase of the diagnosis has a translation with the same parameters', () => {
  const read = (path) => readFileSync(join(import.meta.dirname, path), 'utf8');
  const doctor = '../../../../clients/doctor/src';
  const files = readdirSync(join(import.meta.dirname, doctor)).filter((name) => name !== 'phrase.rs');
  const parameters = (text, pattern) =>
    Object.fromEntries([...text.matchAll(pattern)].map(([, id, template]) => [id, template.match(/\{\w+\}/g)?.sort()]));
  assert.deepEqual(
    parameters(read('../src/i18n/chinese-findings.ts'), /^ {2}'?([\w-]+)'?:\s+'(.*)',$/gm),
    parameters(files.map((name) => read(`${doctor}/${name}`)).join(''), /phrase!\(\s*"([^"]+)",\s*"([^"]*)"/g),
  );
});

test('no row needs sideways scrolling, on a laptop or on a phone', async (t) => {
  const [own] = await startCluster({ flags: ['--console=write'] });
  const ui = await open(t, `${own.console}#/live`);
  await ui.sees('Watching');
  const key = '/registry/deployments/kube-system/a-long-name';
  const { ID } = await own.call('lease/grant', { TTL: 3600 });
  for (let round = 0; round < 12; round++) for (const name of [key, '/other']) await own.put(name, 'a value', ID);
  for (const view of ['live', 'keys?prefix=/registry/&tab=changes', 'leases', 'clients']) {
    await ui.go(`#/${view}`);
    await ui.sees({ live: 'Event', leases: 'Granted TTL', clients: 'Unread' }[view] ?? 'Revisions', 'th');
    for (const width of [390, 1280]) {
      await ui.page.setViewportSize({ width, height: 800 });
      const excess = await ui.page.locator('.table').evaluate((table) => table.scrollWidth - table.clientWidth);
      assert.equal(excess, 0, `${view} at ${width} px`);
    }
  }
});
