// Puts a range of keys back to an earlier revision, and converts between revisions and times.
import { t } from '../i18n';
import type { Bytes } from '../values/bytes';
import { readIdentity } from '../values/kubernetes';
import { type KeyValue, type WireKeyValue, deleteKey, readRange, saveKey } from './keys';
import { getLease } from './leases';
import { type Range, wireRange } from './ranges';
import { ApiError, Code, call, hasCode } from './transport';

/** The page holds both states of the range in memory. */
export const MAX_KEYS = 5000;
export const MAX_BYTES = 64 << 20;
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
  unchanged: number;
  /** Keys that are not restored, because their lease has ended. */
  endedLeases: Step[];
  /** Keys with a live lease, now or in their earlier state. They may be locks, so they are restored only on request. */
  liveLeases: Step[];
}

/** An expected reason why there is no plan. Its message is for the user. */
export class UndoError extends Error {}

/** Clocks that differ by at most this much count as equal. */
const CLOCK_TOLERANCE_MS = 1000;

export async function revisionAt(time: number): Promise<number> {
  type Response = { revision?: string; may_be_stale?: boolean; candidates?: string[]; now_ms?: string };
  const lookUp = (time_ms: number) => call<Response>('v3/journal/revision-at', { time_ms });
  const sent = Date.now();
  const { revision, may_be_stale, candidates, now_ms } = await lookUp(time);
  // The member read its clock at some moment during the request.
  const clusterNow = Number(now_ms ?? sent);
  const offset = clusterNow - Math.max(sent, Math.min(clusterNow, Date.now()));
  if (candidates?.length) {
    const revisions = candidates.join(', ');
    throw new UndoError(t('The clock showed this time more than once. Enter one of these revisions: {revisions}', { revisions }));
  }
  if (!revision) throw new UndoError(t('This member does not know the revision at that time.'));
  if (Math.abs(offset) > CLOCK_TOLERANCE_MS && (await lookUp(time + offset)).revision !== revision) {
    const values = { revision, seconds: Math.round(Math.abs(offset) / 1000) };
    throw new UndoError(
      t(
        "The cluster's clock differs from yours by {seconds} s, and showed this time at revision {revision}. Enter a revision.",
        values,
      ),
    );
  }
  if (may_be_stale) {
    throw new UndoError(
      t('This member was at revision {revision} at that time, but may have missed later writes. Enter a revision.', { revision }),
    );
  }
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
    if (count > MAX_KEYS || bytes > MAX_BYTES)
      throw new UndoError(t('This is too much data for the console. Use reevectl undo.'));
    if (!more) return keys;
  }
}

/** Kubernetes' Lease objects are its locks and leader elections. */
const isLeaseObject = (kv?: KeyValue) => Boolean(kv && /^\/[^/]+\/leases\//.test(kv.key) && readIdentity(kv.value));

export async function planUndo(range: Range, revision: number): Promise<Plan> {
  const previewedAt = (await readRange({ ...wireRange(range), count_only: true })).revision;
  if (revision > previewedAt) throw new UndoError(t('The current revision is {revision}.', { revision: previewedAt }));
  const [before, now] = await Promise.all([readAll(range, revision), readAll(range, previewedAt)]).catch((error: unknown) => {
    if (!hasCode(error, Code.OutOfRange)) throw error;
    throw new UndoError(
      t('Revision {revision} has been compacted. Use reevectl undo --from with a continuous backup.', { revision }),
    );
  });
  const plan: Plan = { revision, previewedAt, steps: [], unchanged: 0, endedLeases: [], liveLeases: [] };
  const isAlive = new Map<string, boolean>();
  for (const key of [...new Set([...before.keys(), ...now.keys()])].sort()) {
    const [earlier, current] = [before.get(key), now.get(key)];
    if (earlier?.value === current?.value && earlier?.lease === current?.lease) {
      plan.unchanged++;
      continue;
    }
    const lease = earlier?.lease;
    if (lease && !isAlive.has(lease)) isAlive.set(lease, (await getLease(lease)).expires !== undefined);
    if (lease && !isAlive.get(lease)) plan.endedLeases.push({ key, earlier, current });
    else if (lease || current?.lease || isLeaseObject(current)) plan.liveLeases.push({ key, earlier, current });
    else plan.steps.push({ key, earlier, current });
  }
  return plan;
}

/**
 * Whether the step may change which Kubernetes objects own which. The garbage collector reacts to that, so it needs the order and
 * the checks of `reevectl undo`.
 */
export function changesOwnership({ earlier, current }: Step): boolean {
  const [restored, replaced] = [earlier, current].map((kv) => kv && readIdentity(kv.value));
  if (restored === 'unreadable' || replaced === 'unreadable') return true;
  if (!replaced) return Boolean(restored?.owners.length);
  return replaced.isTerminating || restored?.uid !== replaced.uid || restored.owners.join() !== replaced.owners.join();
}

/** Gives each key its own revision, as Kubernetes requires. Returns the keys that are not restored, with the reasons. */
export async function applyUndo(range: Range, steps: Step[], signal: AbortSignal): Promise<Map<Bytes, string>> {
  const failures = new Map<Bytes, string>();
  for (const { key, earlier, current } of steps) {
    signal.throwIfAborted();
    try {
      const outcome = earlier ? await saveKey(key, current?.modified ?? 0, earlier) : current && (await deleteKey(current));
      if (!outcome?.succeeded) failures.set(key, t('It changed after the preview.'));
    } catch (error) {
      if (!(error instanceof ApiError) || error.isDisconnected || error.needsLogin) throw error;
      failures.set(key, error.message);
    }
  }
  // This read is linearizable, because it must see the writes above.
  const request = { ...wireRange(range), keys_only: true, limit: 4 * MAX_KEYS };
  const { kvs = [] } = await call<{ kvs?: WireKeyValue[] }>('v3/kv/range', request);
  const remaining = new Set(kvs.map((kv) => atob(kv.key)));
  for (const { key, earlier } of steps) {
    const isLost = earlier && !earlier.lease && !failures.has(key) && !remaining.has(key);
    if (isLost) failures.set(key, t('Another client deleted it again.'));
  }
  return failures;
}
