// The Clients view.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { request } from 'node:http';
import { after, test } from 'node:test';
import { open, shutDown } from './harness/browser.js';
import { base64, enableAuth, startCluster, startCtlConsole, until } from './harness/cluster.js';

after(shutDown);

const HOSTILE = '<img src=x onerror=alert(1)>';

test('a client of another member is found by its key, limited and closed, and its names stay text', async (t) => {
  const members = await startCluster({ size: 2, flags: ['--console=write', '--election-timeout=3000'] });
  const [first, second] = members;
  enableAuth(first);
  second.token = (await second.call('auth/authenticate', { name: 'alice', password: 'alice-password' })).token;
  const key = `/app/${HOSTILE}\u202e`;
  const watch = request(`${second.url}/v3/watch`, {
    method: 'POST',
    headers: { authorization: second.token, 'user-agent': HOSTILE },
  });
  const [events] = await once(watch.end(JSON.stringify({ create_request: { key: base64(key) } })), 'response');
  events.on('error', () => undefined).resume();

  const ui = await open(t, `${first.console}#/clients`);
  await ui.logIn('root');
  await ui.field('Watches the key').fill(key);
  await ui.sees(`${HOSTILE}alicem2/app/${HOSTILE}\\xe2\\x80\\xae`, 'tr');
  assert.equal(await ui.page.locator('tbody tr').count(), 1);
  await ui.follow('alice');
  await ui.sees('/etcdserverpb.Watch/Watch', 'tr');
  assert.equal(await ui.page.locator('main img').count(), 0);

  await ui.click('Limit');
  await ui.sees('Users: 1. alice', 'dialog');
  await ui.submit('Set limit', { 'Requests per second': '0' });
  await ui.sees('User name alicem20/s', '[aria-label="Limits in force"] tr');
  await ui.click('Limit');
  await ui.submit('Replace limit', { 'Bytes per second': '5000' });
  await ui.sees('alicem20/s5 kB', '[aria-label="Limits in force"] tr');
  const put = {
    method: 'POST',
    headers: { authorization: second.token, 'grpc-timeout': '2S' },
    body: JSON.stringify({ key: base64('/app/a') }),
  };
  assert.match((await (await fetch(`${second.url}/v3/kv/put`, put)).json()).message, /user "alice" is limited to 0 requests\/s/);

  const readOnly = await open(t, await startCtlConsole(members, '--user=root:root-password'));
  await readOnly.sees('Connected', '.connection');
  await readOnly.go('#/clients?user=alice');
  await readOnly.sees('Limits in force');
  await readOnly.sees('/etcdserverpb.Watch/Watch', 'tr');
  for (const action of ['Limit', 'Lift limit', 'Close connections']) assert.equal(await readOnly.button(action).count(), 0);

  await ui.click('Close connections');
  await ui.submit('Close connections');
  await until(() => events.destroyed);

  await ui.click('Lift limit');
  await ui.submit('Lift limit');
  await second.put('/app/a', 'admitted');

  // A member forgets its tokens when it restarts. The page logs in again, or asks for the password if a reload has dropped it.
  const reloaded = await open(t, `${first.console}#/leases`);
  await reloaded.logIn('root');
  await reloaded.sees('No leases');
  await reloaded.page.reload();
  await ui.follow('Leases');
  await second.process.kill('SIGTERM');
  await second.start();
  await until(() => second.call('auth/authenticate', { name: 'alice', password: 'alice-password' }).catch(() => false));
  await ui.follow('Clients');
  await ui.sees('m2', 'tr');
  await reloaded.follow('Clients');
  await reloaded.click('Sign in again');
  await reloaded.logIn('root');
  await reloaded.sees('m2', 'tr');

  await second.process.kill();
  await reloaded.click('Sign out');
  await reloaded.attempt('Sign in', { 'User name': 'root', Password: 'root-password' });
  await reloaded.sees('cannot reach a quorum');
});

test('a limit is made permanent, replaced for a time, and lifted', async (t) => {
  const [member] = await startCluster({ flags: ['--console=write'] });
  const ui = await open(t, `${member.console}#/clients?common_name=batch`);
  const rows = '[aria-label="Limits in force"] tr';
  await ui.click('Limit');
  await ui.field('Kind of limit').selectOption('permanent');
  await ui.submit('Set limit', { 'Requests per second': '7' });
  await ui.sees(/batch.*7.*Permanent/, rows);
  assert.match(member.ctl('client', 'limits'), /permanent/);

  await ui.click('Limit');
  await ui.field('Kind of limit').selectOption('temporary');
  await ui.submit('Replace limit', { 'Requests per second': '0' });
  await ui.sees(/batch.*0\/s/, rows);
  member.ctl('client', 'unlimit', '--all');
  await until(async () => (await ui.button('Lift limit').count()) === 1);

  await ui.click('Lift limit');
  await ui.sees('Lift this permanent limit?', 'dialog');
  await ui.submit('Lift limit');
  assert.match(member.ctl('client', 'limits'), /No limits/);
});

test('a limit on the console itself needs a confirmation, is named as the cause, and can be lifted', async (t) => {
  const [member] = await startCluster({ flags: ['--console=write'] });
  const ui = await open(t, `${member.console}#/clients?address=127.0.0.2`);
  await ui.click('Limit');
  await ui.field('Requests per second').waitFor();
  assert.doesNotMatch(await ui.text('dialog'), /this console/);
  await ui.submit('Cancel');

  // A request that waits only briefly is served.
  member.ctl('client', 'limit', '--address=127.0.0.1', '--requests=2');
  await ui.follow('Keys');
  await ui.sees('The store is empty');

  await ui.go('#/clients?address=127.0.0.1');
  await ui.click('Limit');
  await ui.sees('seems to include this console', 'dialog');
  await ui.review();
  await ui.submit('Replace limit', { 'Requests per second': '0' });
  await ui.follow('Keys');
  await ui.sees(/A limit applies to this console.*limited to 0 requests/, '.page');
  await ui.follow('Live');
  await ui.sees(/A limit applies to this console/, '.page');
  const served = await open(t, await startCtlConsole([member], '--command-timeout=1s'));
  await served.sees(/A limit applies to this console/, '.page');
  await ui.follow('Clients');
  await ui.click('Lift limit');
  await ui.submit('Lift limit');
  await ui.follow('Keys');
  await ui.sees('The store is empty');
});
