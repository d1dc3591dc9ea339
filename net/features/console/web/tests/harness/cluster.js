// Real members on loopback, and a client of their JSON gateway that does not go through the console.
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

const TARGET = join(import.meta.dirname, '../../../../../../target');
export const REEVE = process.env.REEVE_BIN ?? join(TARGET, 'debug/reeve');
export const REEVECTL = process.env.REEVECTL_BIN ?? join(TARGET, 'debug/reevectl');
export const ETCD = join(TARGET, 'oracle/etcd');
export const TIMEOUT_MS = 60_000;

mkdirSync(join(TARGET, 'tmp'), { recursive: true });
export const scratch = mkdtempSync(join(TARGET, 'tmp/console-'));
const children = new Set();
process.on('exit', () => {
  children.forEach((child) => child.kill('SIGKILL'));
  rmSync(scratch, { recursive: true, force: true, maxRetries: 5 });
});
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1));

export const base64 = (bytes) => Buffer.from(bytes).toString('base64');

/** Kubernetes objects as kube-apiserver stores them, encoded with the upstream .proto files. */
export const kubernetes = JSON.parse(readFileSync(join(import.meta.dirname, 'kubernetes.json'), 'utf8'), (name, value) =>
  name ? Buffer.from(value, 'base64') : value,
);

/** Polls until `check` returns a truthy value. */
export async function until(check) {
  for (const deadline = Date.now() + TIMEOUT_MS; ; await sleep(50)) {
    const result = await check();
    if (result) return result;
    if (Date.now() > deadline) throw new Error(`timed out waiting for ${check}`);
  }
}

export class Process {
  output = '';

  constructor(program, flags) {
    this.child = spawn(program, flags, { stdio: ['ignore', 'pipe', 'pipe'] });
    this.closed = once(this.child, 'close');
    children.add(this.child);
    for (const stream of [this.child.stdout, this.child.stderr]) stream.on('data', (text) => (this.output += text));
  }

  logs(pattern) {
    return until(() => {
      if (this.child.exitCode !== null) throw new Error(`the process exited:\n${this.output}`);
      return pattern.exec(this.output);
    });
  }

  async kill(signal = 'SIGKILL') {
    this.child.kill(signal);
    await this.closed;
  }
}

/** Reserves 100 ports by listening on the first of them, because test files run concurrently. */
async function reservePorts(first) {
  const server = createServer().listen(first, '127.0.0.1');
  const [error] = await once(server, 'listening').catch((failure) => [failure]);
  server.unref();
  return error ? reservePorts(first + 100) : first;
}

/** A port below the kernel's ephemeral range, so that no outgoing connection takes it before the member binds it. */
let lastPort = await reservePorts(20_000);
async function freePort() {
  const server = createServer().listen(++lastPort, '127.0.0.1');
  const [error] = await once(server, 'listening').catch((failure) => [failure]);
  if (error) return freePort();
  const { port } = server.address();
  await once(server.close(), 'close');
  return port;
}

class Member {
  /** Sent with each request once set. */
  token;

  constructor(name, url, peerUrl) {
    Object.assign(this, { name, url, peerUrl, console: `${url}/console/` });
  }

  async start(program = this.program, flags = this.flags) {
    Object.assign(this, { program, flags, process: new Process(program, flags) });
    await this.process.logs(/serving client traffic/);
  }

  async call(route, request = {}) {
    const headers = this.token ? { authorization: this.token } : {};
    const response = await fetch(`${this.url}/v3/${route}`, { method: 'POST', headers, body: JSON.stringify(request) });
    const json = await response.json();
    if (!response.ok) throw new Error(`${route}: ${json.message}`);
    return json;
  }

  async put(key, value, lease) {
    return (await this.call('kv/put', { key: base64(key), value: base64(value), lease })).header.revision;
  }

  /** Writes `count` keys; `pair` maps an index to a key and a value. */
  async fill(count, pair) {
    const put = ([key, value]) => ({ request_put: { key: base64(key), value: base64(value) } });
    for (let from = 0; from < count; from += 128) {
      const success = Array.from({ length: Math.min(128, count - from) }, (_, index) => put(pair(from + index)));
      await this.call('kv/txn', { success });
    }
  }

  async get(key) {
    const [kv] = (await this.call('kv/range', { key: base64(key) })).kvs ?? [];
    return kv && { ...kv, value: Buffer.from(kv.value ?? '', 'base64') };
  }

  async text(key) {
    return (await this.get(key))?.value.toString();
  }

  ctl(...words) {
    const flags = [`--endpoints=${this.url}`, '--dial-timeout=60s', '--command-timeout=60s'];
    return execFileSync(REEVECTL, [...flags, ...words], { encoding: 'utf8' });
  }
}

export async function startCluster({ size = 1, flags = [], program = REEVE, scheme = 'http' } = {}) {
  const members = [];
  for (let index = 1; index <= size; index++) {
    members.push(new Member(`m${index}`, `${scheme}://127.0.0.1:${await freePort()}`, `http://127.0.0.1:${await freePort()}`));
  }
  const start = (member) =>
    member.start(program, [
      `--name=${member.name}`,
      `--data-dir=${mkdtempSync(join(scratch, 'data-'))}`,
      `--listen-client-urls=${member.url}`,
      `--advertise-client-urls=${member.url}`,
      `--listen-peer-urls=${member.peerUrl}`,
      `--initial-advertise-peer-urls=${member.peerUrl}`,
      `--initial-cluster=${members.map(({ name, peerUrl }) => `${name}=${peerUrl}`)}`,
      '--bcrypt-cost=4',
      ...flags,
    ]);
  await Promise.all(members.map(start));
  return members;
}

export const stopAll = () => children.forEach((child) => child.kill('SIGKILL'));

/** Runs `reevectl console` and returns the link that it prints. */
export async function startCtlConsole(members, ...flags) {
  const endpoints = `--endpoints=${members.map((member) => member.url)}`;
  const [link] = await new Process(REEVECTL, [endpoints, '--command-timeout=30s', 'console', ...flags]).logs(/http:\S+(?=\n)/);
  return link;
}

/** Enables authentication. root may do anything; alice may write /app/ and read /shared/a/ and /shared/b. */
export function enableAuth(member, ...flags) {
  const commands = [
    'user add root:root-password',
    'user grant-role root root',
    'role add app',
    'role grant-permission app readwrite /app/ --prefix',
    'role add audit',
    'role grant-permission audit read /shared/a/ --prefix',
    'role grant-permission audit read /shared/b',
    'user add alice:alice-password',
    'user grant-role alice app',
    'user grant-role alice audit',
    'auth enable',
  ];
  for (const command of commands) member.ctl(...flags, ...command.split(' '));
}

/** Creates a key pair and a certificate for 127.0.0.1, signed by `ca` or by itself. */
export function createCertificate(name, days, ca) {
  const [cert, key] = ['crt', 'key'].map((suffix) => join(scratch, `${name}.${suffix}`));
  const config = join(scratch, 'openssl.cnf');
  writeFileSync(config, '[req]\ndistinguished_name=dn\n[dn]\n');
  const extensions = ca
    ? ['subjectAltName=IP:127.0.0.1', 'extendedKeyUsage=serverAuth,clientAuth']
    : ['basicConstraints=critical,CA:TRUE'];
  const flags = [
    ...'req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256'.split(' '),
    ...['-config', config, '-subj', `/CN=${name}`, '-days', `${days}`, '-keyout', key, '-out', cert],
    ...extensions.flatMap((extension) => ['-addext', extension]),
    ...(ca ? ['-CA', ca.cert, '-CAkey', ca.key] : []),
  ];
  execFileSync('openssl', flags, { stdio: 'pipe' });
  return { cert, key };
}
