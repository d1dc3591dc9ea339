// How the console is served: the flag, headers, guards, and `reevectl console` in front of etcd.
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { after, test } from 'node:test';
import { open, shutDown } from './harness/browser.js';
import { ETCD, base64, startCluster, startCtlConsole } from './harness/cluster.js';

const PUT = JSON.stringify({ success: [{ request_put: { key: base64('k') } }] });

after(shutDown);

const post = (url, secret, body = '{}') =>
  fetch(url, { method: 'POST', headers: secret ? { 'x-reeve-console': secret } : {}, body });

/** Checks the headers and guards of a read-only console. */
async function checkGuards(root, secret) {
  const preflight = await fetch(`${root}api/v3/kv/range`, { method: 'OPTIONS' });
  const [page, cluster] = [await fetch(root), await post(`${root}api/cluster`, secret)];
  assert.deepEqual([preflight.status, page.status, cluster.status], [403, 200, 200]);
  for (const { headers } of [preflight, page, cluster]) {
    assert.match(headers.get('content-security-policy'), /^default-src 'none'; script-src 'self';.*frame-ancestors 'none'/);
    assert.equal(headers.get('x-frame-options'), 'DENY');
    assert.equal(headers.get('x-accel-buffering'), 'no');
    assert.deepEqual([headers.get('access-control-allow-origin'), headers.get('set-cookie')], [null, null]);
  }
  assert.equal((await post(`${root}api/cluster`)).status, 403);
  assert.equal((await (await post(`${root}api/v3/kv/txn`, secret, PUT)).json()).message, 'the console is read-only');
  assert.equal((await post(`${root}api/v3/kv/compaction`, secret)).status, 404);
  for (const body of ['{"key":', '{"key":"YQ==","range_end":"AA==","limit":1001}']) {
    assert.equal((await post(`${root}api/children/0`, secret, body)).status, 400, body);
  }
  assert.equal((await fetch(root.slice(0, -1))).url, root);
}

test('the server logs the address, is read-only by default, and leaves other routes alone', async () => {
  const [member] = await startCluster();
  await member.process.logs(new RegExp(`serving the web console.*${member.console}`));
  await checkGuards(member.console, '1');
  assert.equal((await fetch(`${member.url}/`)).status, 404);
  const gateway = await post(`${member.url}/v3/kv/txn`, undefined, PUT);
  assert.deepEqual([gateway.status, gateway.headers.get('access-control-allow-origin')], [200, null]);
});

test('--console=off and --enable-grpc-gateway=false remove the console', async () => {
  for (const flag of ['--console=off', '--enable-grpc-gateway=false']) {
    const [member] = await startCluster({ flags: [flag] });
    assert.deepEqual(
      [(await fetch(member.console)).status, (await post(`${member.console}api/cluster`, '1')).status],
      [404, 404],
    );
    assert.doesNotMatch(member.process.output, /serving the web console/);
  }
  await assert.rejects(startCluster({ flags: ['--console=on'] }), /must be off, read or write/);
});

test('the link of reevectl console works once', async (t) => {
  const link = await startCtlConsole(await startCluster());
  const [root, token] = link.split('#token=');
  assert.match(root, /^http:\/\/127\.0\.0\.1:/);
  assert.equal((await post(`${root}api/session`, 'wrong')).status, 403);
  const ui = await open(t, link);
  await ui.sees('The store is empty');
  assert.doesNotMatch(ui.page.url(), /token/);
  await (await open(t, link)).sees('This link is not valid');
  assert.equal((await post(`${root}api/cluster`, token)).status, 403);
  await checkGuards(root, await ui.page.evaluate(() => localStorage.getItem('session')));
});

const skip = !existsSync(ETCD) && !process.env.REEVE_ALLOWED_SKIPS && 'etcd is not built: run perf/etcd/build';

test('reevectl console browses, edits and follows etcd', { skip }, async (t) => {
  const [etcd] = await startCluster({ program: ETCD, flags: ['--enable-grpc-gateway=false'] });
  etcd.ctl('put', '/app/a', 'one');
  const ui = await open(t, await startCtlConsole([etcd], '--write'));
  await ui.row('/app/').click();
  await ui.row('a').click();
  await ui.click('Edit');
  await ui.submit('Save', { Value: 'two' });
  assert.equal(etcd.ctl('get', '/app/a'), '/app/a\ntwo\n');
  await ui.sees('two', '.code');
  await ui.follow('History');
  await ui.sees('one', '.removed');
  // etcd ignores the first progress request, and no event of the prefix has the last revision.
  etcd.ctl('put', 'other', '');
  await ui.go('#/keys?prefix=/app/&tab=changes');
  await ui.sees('1 created, 1 updated', 'tr');
  etcd.ctl('del', 'other');
  await ui.go('#/usage');
  await ui.sees('1 key · 9 B');
  await ui.go('#/live');
  await ui.sees('Watching');
  etcd.ctl('put', '/app/b', 'followed');
  await ui.sees('followed');
  await ui.go('#/cluster');
  await ui.sees(/m1.*Leader.*etcd 3\./, 'tr');
  await ui.sees('there is one voter');
});

test('the page shows why its requests are refused', async (t) => {
  const [member] = await startCluster();
  const ui = await open(t, member.console);
  await ui.sees('The store is empty');
  for (const [status, contentType, body, shown = body] of [
    [421, 'text/plain; charset=utf-8', 'This server refuses the Host "db.example".'],
    [403, 'text/plain; charset=utf-8', 'This server refuses requests from web pages of other origins.'],
    [403, 'text/html', '<h1>A proxy</h1>', 'HTTP 403'],
    [502, 'text/html', '<h1>A proxy</h1>', 'The cluster did not respond'],
  ]) {
    await ui.page.route('**/api/**', (route) => route.fulfill({ status, contentType, body }));
    await ui.page.reload();
    await ui.sees(shown, '.empty p');
  }
});
