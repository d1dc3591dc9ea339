// Export and import in the JSON Lines format of `reevectl export`.
import { t } from '../i18n';
import { formatBytes } from '../i18n/format';
import { type Bytes, fromText, toText } from '../values/bytes';
import { type KeyValue, readRange } from './keys';
import { type Lease, getLease, grantLease, leaseFromHex, leaseToHex } from './leases';
import { wireRange } from './ranges';
import { readableRanges } from './session';
import { ApiError, Code, call, hasCode } from './transport';

const MAX_EXPORT_BYTES = 256_000_000;
const MAX_IMPORT_BYTES = 64_000_000;
const PAGE_BYTES = 4_000_000;
const PAGE_KEYS = 256;
const BATCH_BYTES = 500_000;
const BATCH_KEYS = 64;

type Progress = (keys: number) => void;

export interface ImportLine {
  key: Bytes;
  value: Bytes;
  lease?: string;
  ttl?: number;
}

function field(name: string, bytes: Bytes) {
  const text = toText(bytes);
  return text === undefined ? { [`${name}_base64`]: btoa(bytes) } : { [name]: text };
}

/** All readable keys of a prefix at one revision, in pages whose length adapts to the size of the values. */
async function* pages(prefix: Bytes): AsyncGenerator<KeyValue[]> {
  let [revision, limit] = [0, 8];
  for (const { start, end } of readableRanges(prefix)) {
    for (let from: Bytes | undefined = start; from !== undefined;) {
      try {
        const page = await readRange({ ...wireRange({ start: from, end }), revision, limit });
        revision ||= page.revision;
        const largest = Math.max(1, ...page.kvs.map((kv) => kv.value.length));
        limit = Math.min(limit * 2, PAGE_KEYS, Math.ceil(PAGE_BYTES / largest));
        from = page.more ? `${page.kvs.at(-1)?.key}\0` : undefined;
        yield page.kvs;
      } catch (error) {
        if (!hasCode(error, Code.Exhausted) || limit === 1) throw error;
        limit = 1;
      }
    }
  }
}

export async function exportPrefix(prefix: Bytes, progress: Progress, signal: AbortSignal): Promise<Blob> {
  const parts: Blob[] = [];
  const leases = new Map<string, Lease>();
  let [keys, bytes] = [0, 0];
  for await (const page of pages(prefix)) {
    let text = '';
    for (const kv of page) {
      signal.throwIfAborted();
      const lease = kv.lease === undefined ? undefined : (leases.get(kv.lease) ?? (await getLease(kv.lease)));
      if (lease) leases.set(lease.id, lease);
      if (lease && lease.expires === undefined) continue;
      const leaseFields = lease && { lease: leaseToHex(lease.id), ttl: lease.granted };
      text += `${JSON.stringify({ ...field('key', kv.key), ...field('value', kv.value), ...leaseFields })}\n`;
    }
    parts.push(new Blob([text]));
    bytes += text.length;
    if (bytes > MAX_EXPORT_BYTES) {
      throw new Error(t('The export exceeds {size}. Use reevectl export.', { size: formatBytes(MAX_EXPORT_BYTES) }));
    }
    progress((keys += page.length));
  }
  return new Blob(parts, { type: 'application/jsonl' });
}

function readField(name: string, text: unknown, base64: unknown): Bytes {
  if (typeof text === 'string' && base64 === undefined) return fromText(text);
  if (typeof base64 === 'string' && text === undefined) return atob(base64);
  throw new Error(t('expected a string in either "{name}" or "{name}_base64"', { name }));
}

function parseLine(text: string): ImportLine {
  const { key, key_base64, value, value_base64, lease, ttl, ...rest } = (JSON.parse(text) ?? {}) as Record<string, unknown>;
  const line: ImportLine = { key: readField('key', key, key_base64), value: readField('value', value, value_base64) };
  if (typeof lease === 'string') line.lease = leaseFromHex(lease);
  if (typeof ttl === 'number' && Number.isSafeInteger(ttl) && ttl > 0) line.ttl = ttl;
  const invalid = [
    ...Object.keys(rest),
    ...(line.key ? [] : ['key']),
    ...(lease === undefined || line.lease ? [] : ['lease']),
    ...(ttl === line.ttl ? [] : ['ttl']),
  ];
  if (invalid[0] !== undefined) throw new Error(t('invalid field "{name}"', { name: invalid[0] }));
  return line;
}

/** Validates a whole file before anything is written. If a key occurs twice, its last line counts. */
export async function parseImport(file: File): Promise<ImportLine[]> {
  if (file.size > MAX_IMPORT_BYTES) {
    throw new Error(t('The file exceeds {size}. Use reevectl import.', { size: formatBytes(MAX_IMPORT_BYTES) }));
  }
  const content = new Uint8Array(await file.arrayBuffer());
  // Windows PowerShell writes UTF-16 with a byte order mark. The decoder removes the mark.
  const encoding = content[0] === 0xff ? 'utf-16le' : content[0] === 0xfe ? 'utf-16be' : 'utf-8';
  const lines = new Map<Bytes, ImportLine>();
  for (const [index, text] of new TextDecoder(encoding, { fatal: true }).decode(content).split('\n').entries()) {
    try {
      const line = text.trim() ? parseLine(text) : undefined;
      if (line) lines.set(line.key, line);
    } catch (error) {
      throw new Error(t('Line {line}: {error}', { line: index + 1, error: (error as Error).message }), { cause: error });
    }
  }
  return [...lines.values()];
}

/** Grants the lease of a line unless it exists, and returns its ID. */
async function leaseFor({ lease, ttl }: ImportLine, granted: Map<string, string>) {
  if (!ttl) return lease;
  const name = lease ?? `ttl ${ttl}`;
  const id =
    granted.get(name) ??
    (await grantLease(ttl, lease).catch((error: ApiError) => {
      if (lease && /lease already exists/.test(error.message)) return lease;
      throw error;
    }));
  granted.set(name, id);
  return id;
}

/** Writes the lines in transactions and returns the number of keys written. */
export async function importLines(lines: ImportLine[], overwrite: boolean, progress: Progress, signal: AbortSignal) {
  type Response = { responses: { response_txn?: { succeeded?: boolean } }[] };
  const granted = new Map<string, string>();
  let [done, written, batchKeys] = [0, 0, BATCH_KEYS];
  while (done < lines.length) {
    signal.throwIfAborted();
    const success = [];
    let bytes = 0;
    for (const line of lines.slice(done, done + batchKeys)) {
      bytes += line.key.length + line.value.length;
      if (success.length && bytes > BATCH_BYTES) break;
      const key = btoa(line.key);
      const put = { request_put: { key, value: btoa(line.value), lease: await leaseFor(line, granted) } };
      const isNew = { key, target: 'CREATE', result: 'EQUAL', create_revision: 0 };
      success.push(overwrite ? put : { request_txn: { compare: [isNew], success: [put] } });
    }
    try {
      const { responses } = await call<Response>('v3/kv/txn', { success });
      written += responses.filter((response) => overwrite || response.response_txn?.succeeded).length;
      progress((done += success.length));
    } catch (error) {
      const isTooLarge = error instanceof ApiError && /too many operations|too large/.test(error.message);
      if (!isTooLarge || success.length === 1) throw error;
      batchKeys = Math.ceil(success.length / 2);
    }
  }
  return written;
}
