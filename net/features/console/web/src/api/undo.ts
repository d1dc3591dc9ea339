// Puts a range of keys back to an earlier revision, and converts between revisions and times.
import { t } from '../i18n';
import type { Bytes } from '../values/bytes';
import { type KeyValue, deleteKey, readRange, saveKey } from './keys';
import { getLease } from './leases';
import { type Range, wireRange } from './ranges';
import { call } from './transport';

/** The page holds both states of the range in memory. */
const MAX_KEYS = 5000;
const MAX_BYTES = 64 << 20;
const PAGE_KEYS = 50;

/** The most revisions that the server looks up in one request. */
const MAX_REVISIONS = 1000;

/** A key whose earlier state differs from its current one. At least one of them exists. */
export interface Step {
  key: Bytes;
  earlier?: KeyValue;
  current?: KeyValue;
}

export interface Plan {
  revision: number;
  previewedAt: number;
  steps: Step[];
  /** Keys that are not restored, because their lease has ended. */
  skipped: Bytes[];
}

export async function revisionAt(time: number): Promise<number> {
  const { revision } = await call<{ revision?: string }>('v3/journal/revision-at', { time_ms: time });
  if (!revision) throw new Error(t('This member does not know the revision at that time.'));
  return Number(revision);
}

/** The times of those revisions that the member knows. */
export async function revisionTimes(revisions: number[]): Promise<Map<number, number>> {
  const request = { revisions: revisions.slice(0, MAX_REVISIONS) };
  const { times_ms = [] } = await call<{ times_ms?: string[] }>('v3/journal/revision-times', request);
  return new Map(revisions.map((revision, index) => [revision, Number(times_ms[index] ?? 0)]));
}

async function readAll(range: Range, revision: number): Promise<Map<Bytes, KeyValue>> {
  const keys = new Map<Bytes, KeyValue>();
  for (let [start, bytes] = [range.start, 0]; ;) {
    const { kvs, more, count } = await readRange({ ...wireRange({ ...range, start }), revision, limit: PAGE_KEYS });
    for (const kv of kvs) {
      keys.set(kv.key, kv);
      [start, bytes] = [`${kv.key}\0`, bytes + kv.value.length];
    }
    if (count > MAX_KEYS || bytes > MAX_BYTES) throw new Error(t('This is too much data for the console. Use reevectl undo.'));
    if (!more) return keys;
  }
}

export async function planUndo(range: Range, revision: number): Promise<Plan> {
  const previewedAt = (await readRange({ ...wireRange(range), count_only: true })).revision;
  const [before, now] = await Promise.all([readAll(range, revision), readAll(range, previewedAt)]);
  const plan: Plan = { revision, previewedAt, steps: [], skipped: [] };
  const isAlive = new Map<string, boolean>();
  for (const key of [...new Set([...before.keys(), ...now.keys()])].sort()) {
    const [earlier, current] = [before.get(key), now.get(key)];
    if (earlier?.value === current?.value && earlier?.lease === current?.lease) continue;
    const lease = earlier?.lease;
    if (lease && !isAlive.has(lease)) isAlive.set(lease, (await getLease(lease)).expires !== undefined);
    if (lease && !isAlive.get(lease)) plan.skipped.push(key);
    else plan.steps.push({ key, earlier, current });
  }
  return plan;
}

/** Returns the number of keys that were left alone, because they changed after the preview. */
export async function applyUndo({ steps }: Plan, signal: AbortSignal): Promise<number> {
  let conflicts = 0;
  for (const { key, earlier, current } of steps) {
    signal.throwIfAborted();
    const outcome = earlier ? await saveKey(key, current?.modified ?? 0, earlier) : current && (await deleteKey(current));
    if (!outcome?.succeeded) conflicts++;
  }
  return conflicts;
}
