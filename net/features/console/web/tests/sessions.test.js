// What a tab shows ends with its user's access, and resumes without a gap.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { after, before, test } from 'node:test';
import { open, shutDown } from './harness/browser.js';
import { enableAuth, scratch, startCluster, startCtlConsole } from './harness/cluster.js';

let member;

before(async () => {
  [member] = await startCluster({ flags: ['--console=write'] });
  for (const key of ['/app/config', '/shared/a/1', '/private/plan']) await member.put(key, `value of ${key}`);
  enableAuth(member);
});
after(shutDown);

const asRoot = (command, on = member) => on.ctl('--user=root:root-password', ...command.split(' '));

async function signIn(t, name, fragment) {
  const ui = await open(t, member.console + fragment);
  await ui.logIn(name);
  return ui;
}

test('the first screen is the sign-in form and nothing else', async (t) => {
  const ui = await open(t, member.console);
  await ui.sees('Sign in to Reeve', 'main.entrance');
  assert.equal(await ui.page.locator('dialog, .shell').count(), 0);
});

test('Live resumes from its last revision after a restart that needs a new sign-in', async (t) => {
  const ui = await signIn(t, 'alice', '#/live');
  await ui.page.reload();
  await ui.sees('Watching');
  for (let index = 0; index < 4; index++) asRoot(`put /app/before-${index} x`);
  await ui.sees('4 in total');
  await member.process.kill();
  await member.start();
  await ui.sees('Sign in to Reeve');
  for (let index = 0; index < 7; index++) asRoot(`put /${index % 2 ? 'app' : 'shared/a'}/after-${index} x`);
  await ui.logIn('alice');
  await ui.sees('11 in total');
  assert.deepEqual((await ui.text('tbody')).match(/(?<=after-|before-)\d/g).join(''), '65432103210');
});

test('Keys, Usage and Live follow a change of the permissions', async (t) => {
  const live = await signIn(t, 'alice', '#/live');
  await live.sees('Watching');
  const [keys, usage] = [await live.duplicate('#/keys'), await live.duplicate('#/usage')];
  asRoot('put /shared/a/1 shared');
  for (const ui of [live, keys, usage]) await ui.sees('/shared/');

  asRoot('user revoke-role alice audit');
  asRoot('put /shared/a/1 rotated');
  asRoot('put /app/config remains');
  await live.sees('remains', 'tr');
  for (const ui of [live, keys, usage]) {
    await ui.page.getByText('/shared/').first().waitFor({ state: 'detached' });
    await ui.sees('/app/', 'tr');
  }
  asRoot('user grant-role alice audit');
  await keys.row('/shared/').waitFor();
});

test('granting Write on a prefix keeps its Read', async (t) => {
  const ui = await signIn(t, 'root', '#/roles?name=audit');
  await ui.click('Grant a permission');
  await ui.submit('Grant', { Access: { option: 'Write' }, Prefix: '/shared/a/' });
  await ui.sees('/shared/a/ PrefixReadWrite', 'tr');
});

test('signing out reaches a duplicated tab and a restored one, but no tab of another user', async (t) => {
  const ui = await signIn(t, 'alice', '#/keys?key=/app/config');
  const [duplicate, storage] = [await ui.duplicate('#/keys?key=/app/config'), await ui.sessionStorage()];
  await duplicate.sees('Mod revision');
  const other = await ui.newTab(member.console);
  await other.logIn('root');
  await ui.click('Sign out');
  for (const tab of [ui, duplicate, await ui.newTab(member.console, storage)]) {
    await tab.sees('Sign in to Reeve', 'main.entrance');
    assert.deepEqual(await tab.sessionStorage(), {});
  }
  await other.go('#/keys?key=/private/plan');
  await other.sees('value of /private/plan');
});

test('the page of a deleted user drops its data', async (t) => {
  for (const command of ['user add bob:bob-password', 'user grant-role bob app']) asRoot(command);
  const ui = await signIn(t, 'bob', '#/live');
  await ui.sees('Watching');
  asRoot('put /app/token confidential');
  await ui.sees('confidential');
  asRoot('user delete bob');
  await ui.sees('Your session has ended');
  await ui.page.keyboard.press('Escape');
  assert.doesNotMatch(await ui.page.content(), /confidential/);
  await ui.logIn('alice');
  await ui.sees('Waiting for changes');
});

test('a JWT signs a user in, in the browser and in reevectl console', async (t) => {
  const key = `${scratch}/jwt.pem`;
  execFileSync('openssl', ['ecparam', '-name', 'prime256v1', '-genkey', '-noout', '-out', key]);
  const [signing] = await startCluster({ flags: [`--auth-token=jwt,priv-key=${key},sign-method=ES256`] });
  enableAuth(signing);
  const ui = await open(t, `${signing.console}#/live`);
  await ui.logIn('alice');
  await ui.sees('Watching');
  // This invalidates the JWT, and the page gets a new one by itself.
  asRoot('role add other', signing);
  asRoot('put /app/a renewed', signing);
  await ui.sees('renewed');
  await ui.go('#/keys');
  await ui.row('/app/').waitFor();

  const { token } = await signing.call('auth/authenticate', { name: 'alice', password: 'alice-password' });
  const viaCtl = await open(t, await startCtlConsole([signing], `--auth-jwt-token=${token}`));
  await viaCtl.sees('alice', '.account');
  await viaCtl.row('/app/').waitFor();
});
