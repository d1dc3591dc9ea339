// Writes and parses the JSON Lines format of `reevectl export`.
import { t } from '../i18n';
import { formatBytes } from '../i18n/format';
import { type Bytes, fromText, toText } from '../values/bytes';
import { readPages } from './keys';
import { type Lease, getLease, leaseFromHex, leaseToHex } from './leases';
import { readableRanges } from './session';

const MAX_EXPORT_BYTES = 256_000_000;
const MAX_IMPORT_BYTES = 64_000_000;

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

export async function exportPrefix(prefix: Bytes, progress: Progress, signal: AbortSignal): Promise<Blob> {
  const parts: Blob[] = [];
  const leases = new Map<string, Lease>();
  let [keys, bytes] = [0, 0];
  for await (const page of readPages(readableRanges(prefix), {}, signal)) {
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

/** Replaces the message of the browser's decoders, which is terse and always in English. */
function orFail<T>(decode: () => T, message: string): T {
  try {
    return decode();
  } catch (cause) {
    throw new Error(message, { cause });
  }
}

function readField(name: string, text: unknown, base64: unknown): Bytes {
  if (typeof text === 'string' && base64 === undefined) return fromText(text);
  if (typeof base64 === 'string' && text === undefined)
    return orFail(() => atob(base64), t('"{name}_base64" is not valid base64', { name }));
  throw new Error(t('expected a string in either "{name}" or "{name}_base64"', { name }));
}

function parseLine(text: string): ImportLine {
  const record = orFail(() => (JSON.parse(text) ?? {}) as Record<string, unknown>, t('expected one JSON object per line'));
  const { key, key_base64, value, value_base64, lease, ttl, ...rest } = record;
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
  const decoder = new TextDecoder(encoding, { fatal: true });
  const whole = orFail(
    () => decoder.decode(content),
    t('The file is not UTF-8 or UTF-16 text. Choose a file that an export wrote.'),
  );
  const lines = new Map<Bytes, ImportLine>();
  for (const [index, text] of whole.split('\n').entries()) {
    try {
      const line = text.trim() ? parseLine(text) : undefined;
      if (line) lines.set(line.key, line);
    } catch (error) {
      throw new Error(
        t('Line {line}: {error}. Correct the file, and choose it again.', { line: index + 1, error: (error as Error).message }),
        { cause: error },
      );
    }
  }
  return [...lines.values()];
}
