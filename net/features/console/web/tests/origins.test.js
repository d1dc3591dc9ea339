// Pages of other origins cannot use the store. Chromium resolves *.test to loopback, which is what DNS rebinding achieves.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer, request } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import { after, test } from 'node:test';
import { launchChromium } from './harness/browser.js';
import { base64, createCertificate, startCluster, startCtlConsole, stopAll } from './harness/cluster.js';

const browser = await launchChromium('--host-resolver-rules=MAP *.test 127.0.0.1, MAP *.internal 127.0.0.1', '--no-proxy-server');

after(async () => {
  await browser.close();
  stopAll();
});

async function listen(t, server) {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  return server.address().port;
}

async function visit(t, url) {
  const context = await browser.newContext({ ignoreHTTPSErrors: true, locale: 'en-US' });
  t.after(() => context.close());
  const page = await context.newPage();
  await page.goto(url);
  return page;
}

const startSite = (t) =>
  listen(
    t,
    createServer((_, response) => response.setHeader('content-type', 'text/html').end('<p>A site')),
  );

async function startStore(...flags) {
  const [member] = await startCluster({ flags: ['--enable-v2', ...flags] });
  await member.put('secret', 'kept');
  await fetch(`${member.url}/v2/keys/secret?value=kept`, { method: 'PUT' });
  return member;
}

/** Reads and then deletes the key in each way that a page has. Returns the ways in which the page saw the value. */
function use(page, url) {
  const inPage = async ({ url, body }) => {
    const text = (path, options) =>
      fetch(url + path, options).then(
        (response) => response.text(),
        () => '',
      );
    const overSocket = (path) =>
      new Promise((resolve) => {
        const socket = new WebSocket(url.replace('http', 'ws') + path);
        socket.onopen = () => socket.send(body);
        socket.onmessage = (message) => resolve(message.data);
        socket.onclose = () => resolve('');
      });
    const seen = {
      v3: await text('/v3/kv/range', { method: 'POST', body }),
      v2: await text('/v2/keys/secret'),
      socket: await overSocket('/v3/kv/range'),
      console: await text('/console/api/v3/kv/range', { method: 'POST', body, headers: { 'x-reeve-console': '1' } }),
    };
    await text('/v3/kv/deleterange', { method: 'POST', body, mode: 'no-cors' });
    await overSocket('/v3/kv/deleterange');
    return Object.keys(seen).filter((way) => seen[way].includes(way === 'v2' ? 'kept' : btoa('kept')));
  };
  return page.evaluate(inPage, { url, body: JSON.stringify({ key: base64('secret') }) });
}

const byName = (url, name) => url.replace('127.0.0.1', name);

test('a page on another port or host neither reads nor deletes a key', async (t) => {
  const [member, port] = [await startStore(), await startSite(t)];
  for (const host of ['127.0.0.1', 'localhost', 'site.internal', 'site.test']) {
    assert.deepEqual(await use(await visit(t, `http://${host}:${port}/`), member.url), [], host);
    assert.equal(await member.text('secret'), 'kept');
  }
});

test('a page whose name resolves to the member neither reads nor deletes a key', async (t) => {
  const member = await startStore();
  const rebound = byName(member.url, 'site.test');
  assert.deepEqual(await use(await visit(t, `${rebound}/health`), rebound), []);
  assert.equal(await member.text('secret'), 'kept');
  assert.match(await (await visit(t, `${rebound}/console/`)).textContent('body'), /--browser-hosts/);
});

test('--cors and --browser-hosts allow such pages', async (t) => {
  const site = `http://site.test:${await startSite(t)}`;
  const member = await startStore(`--cors=${site}`, '--browser-hosts=db.test');
  assert.deepEqual(await use(await visit(t, site), member.url), ['v3', 'v2', 'socket']);
  assert.equal(await member.text('secret'), undefined);

  await member.put('secret', 'kept');
  const listed = byName(member.url, 'db.test');
  assert.deepEqual(await use(await visit(t, `${listed}/health`), listed), ['v3', 'v2', 'socket', 'console']);
});

/** How a reverse proxy sets `Host`: unchanged, as nginx does by default, and as it does with `Host $host`. */
const HOSTS = {
  kept: (received) => received,
  upstream: (_, upstream) => upstream,
  withoutPort: (received) => received.split(':')[0],
};

/** Starts a reverse proxy for a link, and returns the link as it is reached through `site`. */
async function throughProxy(t, link, site, setHost, tls) {
  const { host, origin } = new URL(link);
  const forward = (incoming, outgoing) => {
    const options = { method: incoming.method, headers: { ...incoming.headers, host: setHost(incoming.headers.host, host) } };
    const reply = (response) => response.pipe(outgoing.writeHead(response.statusCode, response.headers));
    incoming.pipe(request(origin + incoming.url, options, reply).on('error', () => outgoing.destroy()));
  };
  const port = await listen(t, site.startsWith('https') ? createTlsServer(tls, forward) : createServer(forward));
  return link.replace(origin, `${site}:${port}`);
}

test('both consoles work behind a port forward and behind reverse proxies', async (t) => {
  const member = await startStore();
  const files = createCertificate('proxy', 1);
  const tls = { cert: readFileSync(files.cert), key: readFileSync(files.key) };
  for (const [site, setHost] of [
    ['http://localhost', HOSTS.kept],
    ['http://proxy.internal', HOSTS.upstream],
    ['http://proxy.internal', HOSTS.withoutPort],
    ['https://proxy.test', HOSTS.kept],
    ['https://proxy.test', HOSTS.upstream],
  ]) {
    for (const link of [member.console, await startCtlConsole([member])]) {
      const page = await visit(t, await throughProxy(t, link, site, setHost, tls));
      await page.getByRole('treeitem').filter({ hasText: 'secret' }).waitFor();
      await page.close();
    }
  }
});

test('a page whose name resolves to a reverse proxy cannot use the console', async (t) => {
  const member = await startStore();
  const callStatuses = (page) =>
    page.evaluate(() => {
      const call = { method: 'POST', body: '{"key":"YQ=="}', headers: { 'x-reeve-console': '1' } };
      // With these options, the page sends `Origin: null`.
      const hidden = { mode: 'same-origin', referrerPolicy: 'no-referrer' };
      const status = async (options) => (await fetch('/console/api/v3/kv/range', { ...call, ...options })).status;
      return Promise.all([{}, hidden].map(status));
    });
  for (const setHost of Object.values(HOSTS)) {
    const page = await visit(t, await throughProxy(t, `${member.url}/health`, 'http://site.test', setHost));
    const [plain, hidden] = await callStatuses(page);
    assert.equal(plain, 421);
    assert.ok([403, 421].includes(hidden), `${hidden}`);
  }
});
