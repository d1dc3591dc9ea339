// The Cluster view, and the console while members fail.
import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { open, shutDown } from './harness/browser.js';
import { startCluster, startCtlConsole, until } from './harness/cluster.js';

after(shutDown);

/** Repeats an idempotent request that was lost in an election, which a stall can cause at any time. */
function retryAfterElection(request) {
  const ignoreElection = (error) => assert.match(error.message, /leader changed|no leader|request timed out/);
  return until(() => request().catch(ignoreElection));
}

test('members, charts and alarms are shown, and the console follows members that die and return', async (t) => {
  // A busy host's slow fsyncs would be a finding.
  const members = await startCluster({ size: 3, flags: ['--quota-backend-bytes=1000000000', '--unsafe-no-fsync'] });
  const [first, second, third] = members;
  const ui = await open(t, `${first.console}#/cluster`);
  await ui.sees('3 / 3');
  await ui.sees('No problems found');
  await ui.sees(/m3.*(Leader|Follower).*Reeve \d.*API 3\.\d+\.\d+.* \/ 1 GB/, 'tr');
  await ui.sees(/m3[\d.]+ k?B[\d.]+ k?B.*B\/s/, '.card[aria-label="Space"] tr');
  await ui.sees(/quota-backend-bytes1GBFlagm1, m2, m3/, 'tr');
  await ui.sees(/compact-by-spacefalseDefaultm1, m2, m3/, 'tr');
  const table = ui.page.locator('.table', { hasText: 'Size and quota' });
  assert.equal(await table.evaluate((element) => element.scrollWidth - element.clientWidth), 0, 'a column is clipped');
  await until(async () => (await ui.page.locator('tbody .badge', { hasText: 'Leader' }).count()) === 1);
  // Writes to another member count too.
  await until(async () => {
    await retryAfterElection(() => third.put('/load', 'x'));
    return /Writes [1-9].*p99 [\d.]+ m?s.*WAL fsyncp99 [\d.]+ m?s/.test(await ui.text('.thirds'));
  });
  await until(async () => {
    await retryAfterElection(() => first.put('/load', 'x'));
    return /127\.0\.0\.1:\d+[\d.,]+\/s[1-9][\d.,]*\/s.* ms/.test(await ui.text('.card:has-text("Clients of all members")'));
  });
  const { header } = await second.call('maintenance/status');
  const alarm = { memberID: header.member_id, alarm: 'NOSPACE' };
  await retryAfterElection(() => first.call('maintenance/alarm', { action: 'ACTIVATE', ...alarm }));
  await ui.sees('NOSPACE alarm on m2');
  await retryAfterElection(() => first.call('maintenance/alarm', { action: 'DEACTIVATE', ...alarm }));

  const viaCtl = await open(t, await startCtlConsole(members));
  await viaCtl.sees('1 key');
  await viaCtl.go('#/cluster');
  const clients = '.card:has-text("Clients of all members")';
  await until(async () => {
    await retryAfterElection(() => third.put('/load', 'x'));
    return /m3 User name[^m]*time[^m]*127\.0\.0\.1:\d+[\d.,]+\/s[1-9]/.test(await viaCtl.text(clients));
  });
  await third.process.kill();
  await viaCtl.sees(/m3 http:|m3 .*connect/, clients);
  for (const each of [ui, viaCtl]) {
    await each.sees(/m3.*Unreachable/, 'tr');
    await each.sees('2 of 3 voters are reachable');
  }

  await ui.go('#/live');
  await ui.sees('Watching');
  await first.process.kill();
  await ui.sees('Connection lost');
  await viaCtl.sees('This member has no leader');
  await viaCtl.go('#/keys?key=/load');
  await viaCtl.sees('x', '.code');
  await third.start();
  await until(() => second.put('/missed', 'written during the outage').catch(() => false));
  await first.start();
  await ui.sees('written during the outage');
  await ui.sees('Connected', '.connection');
});
