// Writes during a leader change, and the page whose member dies.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { holdNext, open, shutDown } from './harness/browser.js';
import { base64, startCluster, until } from './harness/cluster.js';

let members;

before(async () => (members = await startCluster({ size: 3, flags: ['--console=write'] })));
after(shutDown);

function roles() {
  return until(async () => {
    const statuses = await Promise.all(members.map((member) => member.call('maintenance/status')));
    const leader = members[statuses.findIndex((status) => status.leader === status.header.member_id)];
    return leader && statuses.every((status) => status.leader) && [leader, members.find((member) => member !== leader)];
  });
}

/** Kills the leader, and lets the held request reach a follower that does not know that yet. */
async function killLeaderDuring(t, held, leader) {
  const route = await held();
  await leader.process.kill();
  t.after(() => leader.start());
  await route.continue();
}

test('a save during a leader change is stored once, and is no conflict', async (t) => {
  const [leader, follower] = await roles();
  await until(() => follower.put('/failover', 'base').catch(() => false));
  const base = await follower.get('/failover');
  const ui = await open(t, `${follower.console}#/keys?key=/failover`);
  await ui.click('Edit');
  const held = await holdNext(ui, 'kv/txn');
  await ui.attempt('Save', { Value: 'mine' });
  await killLeaderDuring(t, held, leader);
  await until(async () => {
    await ui.sees(/Saved|safe to save again/, '.toast, dialog .notice');
    return !(await ui.dialog.count()) || ui.attempt('Save');
  });
  const { value, version } = await follower.get('/failover');
  assert.deepEqual([`${value}`, Number(version)], ['mine', Number(base.version) + 1]);
});

test('an import continues through a leader change and a lost response, and counts each key once', async (t) => {
  const [leader, follower] = await roles();
  const ui = await open(t, follower.console);
  await ui.click('Import');
  await ui.choose(Array.from({ length: 300 }, (_, index) => JSON.stringify({ key: `/in/${index}`, value: 'x' })).join('\n'));
  const first = await holdNext(ui, 'kv/txn');
  await ui.attempt('Import');
  const route = await first();
  const later = await holdNext(ui, 'kv/txn', 2);
  await route.fetch();
  await route.abort();
  await killLeaderDuring(t, later, leader);
  await ui.sees('300 written, 0 skipped');
  const { count } = await follower.call('kv/range', { key: base64('/in/'), range_end: base64('/in0'), count_only: true });
  assert.equal(count, '300');
});

test('an undo continues through a leader change and a lost response, and knows its own revisions', async (t) => {
  const [leader, follower] = await roles();
  const count = async () => (await follower.call('kv/range', { key: base64('/un/'), range_end: base64('/un0') })).count;
  await until(() => follower.put('/un/0', '').catch(() => false));
  await follower.fill(300, (index) => [`/un/${index}`, 'x']);
  const ui = await open(t, `${follower.console}#/keys?prefix=/un/`);
  await ui.sees('300 keys', 'header');
  await ui.click('Delete');
  await ui.submit('Delete 300 keys');
  const first = await holdNext(ui, 'kv/txn');
  await ui.takeToast('Undo');
  const route = await first();
  const later = await holdNext(ui, 'kv/txn', 2);
  await route.fetch();
  await route.abort();
  await killLeaderDuring(t, later, leader);
  await ui.sees('Restored 300 keys.', '.toast');
  assert.equal(await count(), '300');

  await ui.takeToast('Undo');
  await ui.submit('Delete 300 keys');
  assert.equal(await count(), undefined);
});

test('Cluster stops calling the cluster healthy when the serving member dies', async (t) => {
  const [, follower] = await roles();
  const ui = await open(t, `${follower.console}#/cluster`);
  await ui.sees('3 / 3');
  await follower.process.kill();
  await ui.sees('The state of the cluster is unknown');
  assert.doesNotMatch(await ui.text(), /3 \/ 3|No problems found|Healthy/);
  await ui.sees(/own console: m1 m2 m3/);
});
