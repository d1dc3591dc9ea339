// Measures the console with a million keys, and while following 5,000 writes/s. Exits with 1 if a target is missed.
// Usage: REEVE_BIN=... REEVECTL_BIN=... node scripts/benchmark.js [--via-reevectl]   (release builds)
import { setTimeout as sleep } from 'node:timers/promises';
import { open, shutDown } from '../tests/harness/browser.js';
import { startCluster, startCtlConsole } from '../tests/harness/cluster.js';

const WRITES_PER_SECOND = 5000;
const FOLLOW_SECONDS = 60;
const VALUE = 'v'.repeat(100);

/** Half of the keys are in one flat folder; the others are in 500 folders of 10 folders of 100 keys. */
function keyOf(index) {
  const pad = (number, length) => String(Math.floor(number)).padStart(length, '0');
  return index < 500_000
    ? `/nested/ns-${pad(index / 1000, 3)}/app-${pad((index / 100) % 10, 1)}/key-${pad(index % 100, 2)}`
    : `/flat/key-${index}`;
}

function report(name, value, unit, limit) {
  const isMissed = limit !== undefined && value > limit;
  console.log(
    `${name.padEnd(48)}${value.toFixed(1).padStart(9)} ${unit}${limit === undefined ? '' : `  (limit ${limit}${isMissed ? ', MISSED' : ''})`}`,
  );
  if (isMissed) process.exitCode = 1;
}

/** Runs in the page: the time from a click on a row, or from navigation, to the frame after the one that shows another row. */
async function timeUntilShown([clicked, shown]) {
  const row = (key) => document.querySelector(`[role=treeitem][title="${key}"]`);
  const start = clicked ? performance.now() : 0;
  if (clicked) row(clicked).click();
  while (!row(shown)) await new Promise(requestAnimationFrame);
  await new Promise(requestAnimationFrame);
  return performance.now() - start;
}

async function measureTree(page) {
  await page.addInitScript(`window.firstView = (${timeUntilShown})([undefined, '/flat/'])`);
  const steps = [
    ['/nested/', '/nested/ns-000/', 'expand 500 folders of 1,000 keys'],
    ['/nested/ns-001/', '/nested/ns-001/app-0/', 'expand 10 folders of 100 keys'],
    ['/nested/ns-001/app-0/', '/nested/ns-001/app-0/key-00', 'expand 100 keys'],
    ['/flat/', '/flat/key-500000', 'expand 500,000 keys'],
  ];
  const times = new Map(['first view', ...steps.map((step) => step[2])].map((name) => [name, []]));
  for (let round = 0; round < 7; round++) {
    // Nothing is cached between loads: the console's responses are marked no-store.
    await page.evaluate(() => history.replaceState(null, '', '#/keys'));
    await page.reload();
    times.get('first view').push(await page.evaluate(() => window.firstView));
    for (const [clicked, shown, name] of steps) times.get(name).push(await page.evaluate(timeUntilShown, [clicked, shown]));
  }
  for (const [name, samples] of times) {
    samples.sort((a, b) => a - b);
    report(`${name}, median of 7`, samples[3], 'ms', 300);
    report(`${name}, slowest`, samples[6], 'ms');
  }
}

/** Sends 200 transactions per second, and returns the number of keys written. */
async function write(member, seconds) {
  const [start, batch] = [performance.now(), WRITES_PER_SECOND / 200];
  const requests = [];
  for (let sent = 0; sent < WRITES_PER_SECOND * seconds; sent += batch) {
    await sleep(Math.max(0, start + (sent / WRITES_PER_SECOND) * 1000 - performance.now()));
    await requests.at(-32);
    requests.push(member.fill(batch, (index) => [keyOf(((sent + index) * 7919) % 500_000), VALUE]));
  }
  await Promise.all(requests);
  return requests.length * batch;
}

async function measureFollowing(ui, member) {
  const devtools = await ui.page.context().newCDPSession(ui.page);
  const heap = async () => {
    await devtools.send('HeapProfiler.collectGarbage');
    return (await devtools.send('Runtime.getHeapUsage')).usedSize / 1e6;
  };
  await ui.go('#/live?prefix=/nested/');
  await ui.sees('Watching');
  const warmUp = await write(member, 10);
  const before = await heap();
  await ui.page.evaluate(() => {
    let last = performance.now();
    window.delays = [];
    setInterval(() => window.delays.push(-last + (last = performance.now()) - 20), 20);
  });
  const start = performance.now();
  const written = await write(member, FOLLOW_SECONDS);
  const end = performance.now();
  await ui.sees(`${(warmUp + written).toLocaleString('en')} in total`, '.total');
  report('writes', (written * 1000) / (end - start), '/s');
  report('last write until all events are counted', performance.now() - end, 'ms', 1500);
  const delays = (await ui.page.evaluate(() => window.delays)).sort((a, b) => a - b);
  report('main thread delay, p99', delays[Math.floor(delays.length * 0.99)], 'ms', 100);
  report('main thread delay, longest', delays.at(-1), 'ms');
  report('JavaScript heap after 10 s', before, 'MB');
  report(`heap growth over the next ${FOLLOW_SECONDS} s`, (await heap()) - before, 'MB', 2);
}

const [member] = await startCluster();
const fillPart = (part) => member.fill(125_000, (index) => [keyOf(part * 125_000 + index), VALUE]);
await Promise.all([0, 1, 2, 3, 4, 5, 6, 7].map(fillPart));
const url = process.argv.includes('--via-reevectl') ? await startCtlConsole([member]) : member.console;
const ui = await open({ after() {} }, url);
await ui.sees('1,000,000 keys');
await measureTree(ui.page);
await measureFollowing(ui, member);
await shutDown();
