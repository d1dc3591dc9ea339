// Authentication by password and by client certificate, and the management of users and roles.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { after, before, test } from 'node:test';
import { open, shutDown } from './harness/browser.js';
import { createCertificate, enableAuth, scratch, startCluster, startCtlConsole } from './harness/cluster.js';

const ROOT = '--user=root:root-password';
const KEYS = ['/app/config', '/private/plan', '/shared/a/1', '/shared/b', '/shared/c'];
let member;

before(async () => {
  // With JWTs, each change to a user or role invalidates the page's token.
  const key = `${scratch}/jwt.pem`;
  execFileSync('openssl', ['ecparam', '-name', 'prime256v1', '-genkey', '-noout', '-out', key]);
  [member] = await startCluster({ flags: ['--console=write', `--auth-token=jwt,priv-key=${key},sign-method=ES256`] });
  for (const name of KEYS) await member.put(name, `value of ${name}`);
  enableAuth(member);
});
after(shutDown);

async function seesOnlyAlicesKeys(ui) {
  await ui.sees('3 keys');
  await ui.row('/shared/').waitFor();
  assert.deepEqual(await ui.texts('[role=treeitem]'), ['/app/1', '/shared/2']);
  await ui.go('#/keys?key=/private/plan');
  await ui.sees('Permission denied', '.page');
}

test('a user signs in and can do only what their roles allow', async (t) => {
  const ui = await open(t, member.console);
  await ui.attempt('Sign in', { 'User name': 'alice', Password: 'wrong' });
  await ui.sees('Invalid user name or password');
  await ui.logIn('alice');
  await seesOnlyAlicesKeys(ui);
  await ui.go('#/keys?key=/shared/b');
  await ui.sees('value of /shared/b');
  assert.equal(await ui.button('Edit').count(), 0);
  await ui.click('New key');
  await ui.attempt('Save', { Key: '/private/new' });
  await ui.sees('permission denied', 'dialog');
  await ui.click('Cancel');
  await ui.click('Discard changes');
  await ui.go('#/live');
  await ui.sees('Watching');
  for (const key of ['/private/plan', '/app/config', '/shared/b']) member.ctl(ROOT, 'put', key, 'changed');
  await ui.sees('2 in total');
  assert.doesNotMatch(await ui.text('tbody'), /private/);
  await ui.go('#/live?prefix=/private/');
  await ui.sees('Permission denied');
  await ui.go('#/users');
  await ui.sees('Effective permissions');
  await ui.sees('alice', 'aside .entry');
  assert.deepEqual(await ui.texts('aside .entry'), ['alice']);
  await ui.page.reload();
  await ui.sees('Effective permissions');
  assert.doesNotMatch(await ui.page.evaluate(() => JSON.stringify([localStorage, sessionStorage])), /alice-password/);
  await ui.click('Sign out');
  await ui.sees('Sign in to Reeve');
});

test('a user who may only read is offered no action that would be refused', async (t) => {
  member.ctl(ROOT, 'user', 'add', 'reader:reader-password');
  member.ctl(ROOT, 'user', 'grant-role', 'reader', 'audit');
  const ui = await open(t, `${member.console}#/keys?search=a/1`);
  await ui.logIn('reader');
  await ui.sees('/shared/a/1', '.list');
  assert.doesNotMatch(await ui.text(), /Import|Create a key|Clients/);
  assert.equal(await ui.button('New key').count(), 0);
  await ui.follow('Leases');
  await ui.sees('Leases', 'h1');
  assert.equal(await ui.button('Grant a lease').count(), 0);
});

test('an expired token asks for the password and keeps the unsaved edit', async (t) => {
  const ui = await open(t, `${member.console}#/keys?key=/app/config`);
  await ui.logIn('alice');
  await ui.page.reload();
  await ui.click('Edit');
  await ui.field('Value').fill('draft');
  member.ctl(ROOT, 'role', 'add', 'invalidates-tokens');
  await ui.field('User name').fill('alice');
  await ui.field('Password').fill('alice-password');
  await ui.click('Sign in');
  await ui.page.locator('.login').waitFor({ state: 'detached' });
  await ui.submit('Save');
  assert.equal(member.ctl(ROOT, 'get', '/app/config'), '/app/config\ndraft\n');
});

test('the API returns nothing without a login', async () => {
  const body = JSON.stringify({ key: 'AA==', range_end: 'AA==', limit: 10 });
  for (const route of ['cluster', 'children/0', 'usage/0', 'v3/kv/range']) {
    const response = await fetch(`${member.console}api/${route}`, { method: 'POST', headers: { 'x-reeve-console': '1' }, body });
    assert.match((await response.json()).message, /user name is empty/, route);
  }
});

test('root manages users and roles, and sees what a user may do', async (t) => {
  const ui = await open(t, `${member.console}#/roles`);
  await ui.logIn('root');
  await ui.click('New role');
  await ui.submit('Create', { Name: '<b>ops' });
  await ui.sees('<b>ops', 'h1');
  await ui.click('Grant a permission');
  await ui.submit('Grant', { Access: { option: 'Write' }, Prefix: '/shared/' });
  await ui.click('Grant a permission');
  await ui.submit('Grant', { Scope: { option: 'Key' }, Key: '/private/plan' });
  await ui.go('#/users');
  await ui.click('New user');
  await ui.submit('Create', { Name: 'bob', Password: 'first' });
  await ui.sees('bob', 'h1');
  await ui.click('Change password');
  await ui.submit('Save', { 'New password': 'second' });
  for (const role of ['<b>ops', 'audit']) {
    await ui.click('Grant a role');
    await ui.submit('Grant', { Role: { option: role } });
    await ui.sees(role, '.chip');
  }
  assert.match(member.ctl('--user=bob:second', 'get', '/private/plan'), /plan/);
  await ui.sees('/shared/a/ PrefixReadWrite<b>ops, audit', 'tr');
  for (const [key, access] of Object.entries({ '/shared/b': /^ReadWrite$/, '/shared/c': /^Write$/, '/app/x': /^No access$/ })) {
    await ui.field('Check a key').fill(key);
    await ui.sees(access, 'output');
  }
  await ui.follow('<b>ops');
  await ui.button('Revoke', ui.page.locator('tr', { hasText: '/private/plan' })).click();
  await ui.submit('Revoke');
  assert.doesNotMatch(member.ctl(ROOT, 'role', 'get', '<b>ops'), /private/);
  await ui.click('Delete');
  await ui.submit('Delete');
  await ui.go('#/users?name=bob');
  await ui.button('Revoke', ui.page.locator('.chip', { hasText: 'audit' })).click();
  await ui.submit('Revoke');
  await ui.sees('No roles');
  await ui.click('Delete');
  await ui.submit('Delete');
  assert.doesNotMatch(member.ctl(ROOT, 'user', 'list') + member.ctl(ROOT, 'role', 'list'), /bob|ops/);
});

test('reevectl console uses its --user, or asks for a login', async (t) => {
  await seesOnlyAlicesKeys(await open(t, await startCtlConsole([member], '--user=alice:alice-password')));
  const ui = await open(t, await startCtlConsole([member]));
  await ui.logIn('alice');
  await seesOnlyAlicesKeys(ui);
});

test('a client certificate identifies the user, in the browser and in reevectl console', async (t) => {
  const ca = createCertificate('test-ca', 365);
  const [server, alice, root] = [
    createCertificate('server', 20, ca),
    createCertificate('alice', 90, ca),
    createCertificate('root', 90, ca),
  ];
  const flags = [`--cert-file=${server.cert}`, `--key-file=${server.key}`, `--trusted-ca-file=${ca.cert}`, '--client-cert-auth'];
  const [secure] = await startCluster({ scheme: 'https', flags });
  const as = ({ cert, key }) => [`--cacert=${ca.cert}`, `--cert=${cert}`, `--key=${key}`];
  for (const key of KEYS) secure.ctl(...as(root), 'put', key, 'value');
  enableAuth(secure, ...as(root));
  const clientCertificates = [{ origin: secure.url, certPath: alice.cert, keyPath: alice.key }];
  for (const [url, options] of [
    [secure.console, { clientCertificates, ignoreHTTPSErrors: true }],
    [await startCtlConsole([secure], ...as(alice))],
  ]) {
    const ui = await open(t, url, options);
    await ui.sees('alice', '.account');
    await seesOnlyAlicesKeys(ui);
    await ui.go('#/cluster');
    await ui.sees(/CN=server.*19 days/, '[aria-label=Certificates]');
    await ui.sees('expires in 19 days', '[aria-label=Findings]');
  }
});
