// Reading and writing keys. Reads are serializable, so they work without a quorum; every write is a compare-and-swap.
import type { Bytes } from '../values/bytes';
import { NO_END, type Range, clip, prefixRange, wireRange } from './ranges';
import { readableRanges } from './session';
import { Code, call, hasCode } from './transport';

const PAGE_BYTES = 4_000_000;
const PAGE_KEYS = 256;
const PAGE_NAMES = 10_000;

export interface WireKeyValue {
  key: string;
  value?: string;
  create_revision?: string;
  mod_revision?: string;
  version?: string;
  lease?: string;
}

export interface KeyValue {
  key: Bytes;
  value: Bytes;
  created: number;
  modified: number;
  version: number;
  lease?: string;
}

interface RangeResponse {
  header: { revision: string };
  kvs?: WireKeyValue[];
  more?: boolean;
  count?: string;
}

/** A row of the tree: a key, or a folder with the number of keys in it. */
export interface Entry {
  key: Bytes;
  count?: number;
  leased?: boolean;
}

export interface Listing {
  entries: Entry[];
  next?: Bytes;
  total: number;
}

export const toKeyValue = (wire: WireKeyValue): KeyValue => ({
  key: atob(wire.key),
  value: atob(wire.value ?? ''),
  created: Number(wire.create_revision),
  modified: Number(wire.mod_revision),
  version: Number(wire.version),
  lease: wire.lease,
});

export async function readRange(request: object, signal?: AbortSignal) {
  const {
    header,
    kvs = [],
    more = false,
    count = '0',
  } = await call<RangeResponse>('v3/kv/range', { ...request, serializable: true }, signal);
  return { revision: Number(header.revision), kvs: kvs.map(toKeyValue), more, count: Number(count) };
}

export async function getKey(key: Bytes, options: { revision?: number; keys_only?: boolean } = {}) {
  return (await readRange({ key: btoa(key), ...options })).kvs[0];
}

/** The member's revision. It is read with a key of the range, because the user may have no permission for others. */
export const currentRevision = async ({ start }: Range) => (await readRange({ key: btoa(start), count_only: true })).revision;

/** The keys of some ranges at one revision, in pages whose length adapts to the size of the keys and values. */
export async function* readPages(ranges: Range[], options: { revision?: number; keys_only?: boolean }, signal: AbortSignal) {
  const maxKeys = options.keys_only ? PAGE_NAMES : PAGE_KEYS;
  let [revision, limit] = [options.revision ?? 0, 8];
  for (const { start, end } of ranges) {
    for (let from: Bytes | undefined = start; from !== undefined;) {
      try {
        const page = await readRange({ ...wireRange({ start: from, end }), ...options, revision, limit }, signal);
        revision ||= page.revision;
        const largest = Math.max(1, ...page.kvs.map((kv) => kv.key.length + kv.value.length));
        limit = Math.min(limit * 2, maxKeys, Math.ceil(PAGE_BYTES / largest));
        from = page.more ? `${page.kvs.at(-1)?.key}\0` : undefined;
        yield page.kvs;
      } catch (error) {
        if (!hasCode(error, Code.Exhausted) || limit === 1) throw error;
        limit = 1;
      }
    }
  }
}

/** Lists up to `limit` more children of a prefix. Only ranges that the user may read are requested. */
export async function listChildren(prefix: Bytes, limit: number, before?: Listing): Promise<Listing> {
  type Page = { entries: Entry[]; next: string | null; total: number };
  const listing: Listing = { entries: [...(before?.entries ?? [])], total: before?.total ?? 0 };
  const wanted = listing.entries.length + limit;
  for (const range of clip(readableRanges(prefix), { start: before?.next ?? '', end: NO_END })) {
    if (listing.entries.length >= wanted) listing.next ??= range.start;
    if (listing.next !== undefined) {
      if (!before) listing.total += (await readRange({ ...wireRange(range), count_only: true })).count;
      continue;
    }
    const page = await call<Page>(`children/${prefix.length}`, { ...wireRange(range), limit: wanted - listing.entries.length });
    for (const entry of page.entries) {
      const [key, last] = [atob(entry.key), listing.entries.at(-1)];
      // Several readable ranges may lie in one folder.
      if (last?.key === key && last.count) listing.entries.splice(-1, 1, { key, count: last.count + (entry.count ?? 0) });
      else listing.entries.push({ ...entry, key });
    }
    if (!before) listing.total += page.total;
    if (page.next) listing.next = atob(page.next);
  }
  return listing;
}

/** The version before this one, unless there is none or it has been compacted. */
export async function getPrevious({ key, modified, version }: KeyValue, keysOnly = false) {
  try {
    return version > 1 ? await getKey(key, { revision: modified - 1, keys_only: keysOnly }) : undefined;
  } catch (error) {
    if (hasCode(error, Code.OutOfRange)) return undefined;
    throw error;
  }
}

/** If a compare-and-swap fails, `current` is the key as it is now; it is undefined if the key has been deleted. */
export type Outcome = { succeeded: true; revision: number } | { succeeded: false; current?: KeyValue };

/** Runs an operation if the key's last modification is still `revision`; 0 means that the key must not exist. */
async function ifUnchanged(key: Bytes, revision: number, operation: object, signal?: AbortSignal): Promise<Outcome> {
  type Response = { header: { revision: string }; succeeded?: boolean; responses: { response_range?: RangeResponse }[] };
  const { header, succeeded, responses } = await call<Response>(
    'v3/kv/txn',
    {
      compare: [{ key: btoa(key), target: 'MOD', result: 'EQUAL', mod_revision: revision }],
      success: [operation],
      failure: [{ request_range: { key: btoa(key) } }],
    },
    signal,
  );
  const current = responses[0]?.response_range?.kvs?.[0];
  return succeeded
    ? { succeeded, revision: Number(header.revision) }
    : { succeeded: false, current: current && toKeyValue(current) };
}

export const saveKey = (key: Bytes, revision: number, { value, lease }: { value: Bytes; lease?: string }, signal?: AbortSignal) =>
  ifUnchanged(key, revision, { request_put: { key: btoa(key), value: btoa(value), lease } }, signal);

export const deleteKey = ({ key, modified }: KeyValue, signal?: AbortSignal) =>
  ifUnchanged(key, modified, { request_delete_range: { key: btoa(key) } }, signal);

/** Deletes a prefix and returns the revision and size of the delete, unless a key was created in it after `revision`. */
export async function deletePrefix(prefix: Bytes, revision: number, signal?: AbortSignal) {
  type Response = {
    header: { revision: string };
    succeeded?: boolean;
    responses: { response_delete_range?: { deleted?: string } }[];
  };
  const range = wireRange(prefixRange(prefix));
  const compare = [{ ...range, target: 'CREATE', result: 'LESS', create_revision: revision + 1 }];
  const response = await call<Response>('v3/kv/txn', { compare, success: [{ request_delete_range: range }] }, signal);
  if (!response.succeeded) return undefined;
  return {
    revision: Number(response.header.revision),
    count: Number(response.responses[0]?.response_delete_range?.deleted ?? 0),
  };
}

/** One page of sizes by folder. Keys directly below the prefix are summed under the empty key. */
export async function readUsage(prefix: Bytes, range: Range) {
  type Page = { groups: { key: string; keys: number; bytes: number }[]; next: string | null; remaining: number };
  const { groups, next, remaining } = await call<Page>(`usage/${prefix.length}`, wireRange(range));
  return { groups: groups.map((group) => ({ ...group, key: atob(group.key) })), next: next && atob(next), remaining };
}
