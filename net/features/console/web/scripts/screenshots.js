// Starts a cluster with sample data and takes a screenshot of every view in both themes.
// Usage: node scripts/screenshots.js DIRECTORY [PATTERN]
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { open, shutDown } from '../tests/harness/browser.js';
import { enableAuth, kubernetes, startCluster } from '../tests/harness/cluster.js';

const [directory, pattern = ''] = process.argv.slice(2);
const DEPLOYMENT = '#/keys?key=/registry/deployments/shop/checkout';
const CONFIG = '#/keys?key=/app/config/checkout';

const config = (timeout) =>
  JSON.stringify({
    currency: 'EUR',
    timeout_ms: timeout,
    retry: { attempts: 3, backoff: 1.5 },
    providers: ['card', 'sepa'],
    debug: false,
  });

async function seed(member) {
  const resources = { configmaps: 214, endpointslices: 96, events: 4120, leases: 58, pods: 1873, replicasets: 342, services: 96 };
  for (const [resource, count] of Object.entries(resources)) {
    await member.fill(count, (index) => [
      `/registry/${resource}/${['default', 'kube-system', 'shop'][index % 3]}/web-${index}`,
      kubernetes.pod,
    ]);
  }
  for (const name of [
    'kube-system/coredns',
    'monitoring/grafana',
    'monitoring/prometheus',
    'shop/cart',
    'shop/catalog',
    'shop/checkout',
    'shop/search',
  ]) {
    await member.put(`/registry/deployments/${name}`, kubernetes.deployment);
  }
  await member.put('/registry/deployments/shop/checkout', kubernetes.scaledDeployment);
  await member.put('/registry/secrets/shop/database', kubernetes.secret);
  await member.put(
    '/app/config/routes.yaml',
    '# Public routes\nroutes:\n  - path: "/cart"\n    weight: 80\n  - path: "/pay"\n    canary: true\n',
  );
  for (const ttl of [600, 900, 1800, 3600]) {
    const { ID } = await member.call('lease/grant', { TTL: ttl, ID: `7587891234567${ttl}` });
    await member.put(`/services/api/10.0.4.${ttl / 100}:8080`, 'ready', ID);
    await member.put('/app/config/checkout', config(ttl), ID);
  }
  enableAuth(member);
  member.token = (await member.call('auth/authenticate', { name: 'root', password: 'root-password' })).token;
}

async function keepBusy(member, signal) {
  for (let round = 0; !signal.aborted; round++) {
    const key = `/registry/${['leases', 'leases', 'events', 'leases', 'pods', 'events'][round % 6]}/shop/web-${(round % 19) * 3 + 2}`;
    await Promise.all([member.put(key, kubernetes.pod), member.get(key), member.get(key), sleep(60 + 30 * Math.sin(round / 25))]);
  }
}

const SCENES = {
  overview: ['#/keys?prefix=/registry/'],
  kubernetes: [DEPLOYMENT],
  history: [`${DEPLOYMENT}&tab=history`],
  secret: ['#/keys?key=/registry/secrets/shop/database'],
  json: [CONFIG],
  yaml: ['#/keys?key=/app/config/routes.yaml'],
  hex: [`${DEPLOYMENT}&format=hex`],
  empty: ['#/keys?search=/nothing'],
  live: ['#/live?prefix=/registry/', () => sleep(8000)],
  cluster: ['#/cluster', () => sleep(24_000)],
  usage: ['#/usage?prefix=/registry/', () => sleep(3000)],
  leases: ['#/leases'],
  lease: [`#/leases?id=${75878912345673600n.toString(16)}`],
  users: ['#/users?name=alice', (ui) => ui.field('Check a key').fill('/shared/b')],
  roles: ['#/roles?name=audit'],
  conflict: [
    CONFIG,
    async (ui, member) => {
      await ui.click('Edit');
      await member.put('/app/config/checkout', config(5000));
      await ui.attempt('Save');
    },
  ],
  delete: ['#/keys?prefix=/registry/pods/', (ui) => ui.click('Delete')],
  import: ['#/keys', (ui) => ui.click('Import')],
  shortcuts: ['#/keys', (ui) => ui.click('Keyboard shortcuts')],
  chinese: [CONFIG, (ui) => ui.click('中文'), (ui) => ui.click('English')],
};

async function capture(ui, name) {
  await sleep(1000);
  for (const colorScheme of ['light', 'dark']) {
    await ui.page.emulateMedia({ colorScheme });
    await ui.page.locator(`html[data-theme=${colorScheme}]`).waitFor();
    await ui.page.screenshot({ path: join(directory, `${name}-${colorScheme}.png`) });
  }
}

const members = await startCluster({ size: 3, flags: ['--console=write'] });
await seed(members[0]);
const stop = new AbortController();
const load = keepBusy(members[0], stop.signal);
const ui = await open({ after() {} }, members[0].console, { viewport: { width: 1440, height: 900 } });
const isWanted = (name) => new RegExp(pattern).test(name);
if (isWanted('login')) await capture(ui, 'login');
await ui.logIn('root');
for (const [name, [fragment, before, after]] of Object.entries(SCENES).filter(([name]) => isWanted(name))) {
  await ui.go(fragment);
  await before?.(ui, members[0]);
  await capture(ui, name);
  await after?.(ui);
  await ui.page.keyboard.press('Escape');
}
await ui.page.setViewportSize({ width: 390, height: 800 });
for (const name of ['overview', 'kubernetes', 'cluster', 'users'].filter((name) => isWanted(`narrow-${name}`))) {
  await ui.go(SCENES[name][0]);
  await capture(ui, `narrow-${name}`);
}
stop.abort();
await load;
await ui.page.setViewportSize({ width: 1440, height: 900 });
if (isWanted('outage')) {
  await ui.go('#/cluster');
  await members[2].process.kill();
  await ui.sees('Unreachable');
  await members[0].process.kill();
  await ui.sees('Connection lost');
  await capture(ui, 'outage');
}
await shutDown();
