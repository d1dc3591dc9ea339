// Plans a revert of some revisions, or a rewind of a range of keys, by the same rules as `reevectl undo`.
import { t } from '../i18n';
import type { Bytes } from '../values/bytes';
import { readIdentity } from '../values/kubernetes';
import { type Author, UndoError, revisionAuthors } from './journal';
import { type KeyValue, currentRevision, readPages, readRange, toKeyValue } from './keys';
import { getLease } from './leases';
import { type Range, keyRange, wireRange } from './ranges';
import { type Revisions, ascendingMatcher, parseRevisions } from './revisions';
import { Code, hasCode } from './transport';
import { type WireEvent, replay } from './watch';

/** The page holds both states of the keys in memory. */
export const MAX_KEYS = 5000;
export const MAX_BYTES = 64 << 20;

/** The earlier and the current state of a key. */
export interface Step {
  key: Bytes;
  earlier?: KeyValue;
  current?: KeyValue;
}

export interface Plan {
  /** The flag of `reevectl undo` for the same goal. */
  flag: string;
  isRewind: boolean;
  previewedAt: number;
  steps: Step[];
  unchanged: number;
  /** Keys that a later write has changed again. */
  kept: Step[];
  /** Keys that are not restored, because their lease has ended. */
  endedLeases: Step[];
  /** Keys with a live lease, now or in their earlier state. They may be locks, so they are restored only on request. */
  liveLeases: Step[];
  /** Of the reverted revisions, or of the values that a rewind destroys. */
  authors: Map<number, Author>;
}

export const isSameState = (one?: KeyValue, other?: KeyValue) => one?.value === other?.value && one?.lease === other?.lease;

/** The state of a key after an event. */
export const stateAfter = ({ type, kv }: WireEvent) => (type === 'DELETE' ? undefined : toKeyValue(kv));

function checkSize(keys: number, bytes: number) {
  if (keys > MAX_KEYS || bytes > MAX_BYTES) throw new UndoError(t('This is too much data for the console. Use reevectl undo.'));
}

const compacted = (revision: number) =>
  new UndoError(t('Revision {revision} has been compacted. Use reevectl undo --from with a backup.', { revision }));

async function countKeys(range: Range, revision: number) {
  const { count } = await readRange({ ...wireRange(range), revision, count_only: true }).catch((error: unknown) => {
    throw hasCode(error, Code.OutOfRange) ? compacted(revision) : error;
  });
  return count;
}

/** One state of the keys. */
class State extends Map<Bytes, KeyValue> {
  private bytes = 0;

  put(key: Bytes, kv?: KeyValue) {
    this.bytes += (kv?.value.length ?? 0) - (this.get(key)?.value.length ?? 0);
    if (kv) this.set(key, kv);
    else this.delete(key);
    checkSize(this.size, this.bytes);
  }

  async read(ranges: Range[], revision: number, signal: AbortSignal) {
    for await (const page of readPages(ranges, { revision }, signal)) page.forEach((kv) => this.put(kv.key, kv));
  }
}

/** Kubernetes' Lease objects are its locks and leader elections. */
const isLeaseObject = (kv?: KeyValue) => Boolean(kv && /^\/[^/]+\/leases\//.test(kv.key) && readIdentity(kv.value));

async function classify(keys: Iterable<Bytes>, before: State, now: State, isKept?: (key: Bytes) => boolean) {
  const groups = { steps: [] as Step[], kept: [] as Step[], endedLeases: [] as Step[], liveLeases: [] as Step[], unchanged: 0 };
  const isAlive = new Map<string, boolean>();
  for (const key of [...new Set(keys)].sort()) {
    const step = { key, earlier: before.get(key), current: now.get(key) };
    if (isSameState(step.earlier, step.current)) {
      groups.unchanged++;
      continue;
    }

    const lease = step.earlier?.lease;
    if (lease && !isAlive.has(lease)) isAlive.set(lease, (await getLease(lease)).expires !== undefined);
    if (isKept?.(key)) groups.kept.push(step);
    else if (lease && !isAlive.get(lease)) groups.endedLeases.push(step);
    else if (lease || step.current?.lease || isLeaseObject(step.current)) groups.liveLeases.push(step);
    else groups.steps.push(step);
  }
  return groups;
}

async function previewRevision(range: Range, needed: number) {
  const revision = await currentRevision(range);
  if (needed > revision) throw new UndoError(t('The current revision is {revision}.', { revision }));
  return revision;
}

export async function planRewind(range: Range, revision: number, signal: AbortSignal): Promise<Plan> {
  const previewedAt = await previewRevision(range, revision);
  checkSize(Math.max(await countKeys(range, revision), await countKeys(range, previewedAt)), 0);
  const [before, now] = [new State(), new State()];
  await Promise.all([before.read([range], revision, signal), now.read([range], previewedAt, signal)]);

  const groups = await classify([...before.keys(), ...now.keys()], before, now);
  const written = [...groups.steps, ...groups.liveLeases].flatMap(({ current }) => current?.modified ?? []);
  const authors = await revisionAuthors([...new Set(written)]);
  return { ...groups, flag: `--to-revision=${revision}`, isRewind: true, previewedAt, authors };
}

/** The last unbroken run of reverted changes of a key. */
interface Trace {
  /** The revision with the state to go back to; undefined if the run created the key. */
  before?: number;
  hasLaterWrite: boolean;
}

async function traceKeys(range: Range, revisions: Revisions, previewedAt: number, signal: AbortSignal) {
  const [traces, now, reverted] = [new Map<Bytes, Trace>(), new State(), new Set<number>()];
  const isSelected = ascendingMatcher(revisions);
  const observe = (event: WireEvent) => {
    const [key, revision] = [atob(event.kv.key), Number(event.kv.mod_revision)];
    const trace = traces.get(key);
    if (isSelected(revision)) {
      const before = event.kv.version === '1' ? undefined : revision - 1;
      if (!trace || trace.hasLaterWrite) traces.set(key, { before, hasLaterWrite: false });
      reverted.add(revision);
    } else if (trace) trace.hasLaterWrite = true;
    else return;
    checkSize(traces.size, 0);
    now.put(key, stateAfter(event));
  };

  const first = Math.min(...revisions.map(([first]) => first));
  await countKeys(keyRange(range.start), first - 1);
  if (await replay(range, first, previewedAt, observe, signal)) throw compacted(first);
  return { traces, now, reverted };
}

async function readEarlier(traces: Map<Bytes, Trace>, signal: AbortSignal) {
  const keysAt = new Map<number, Bytes[]>();
  for (const [key, { before }] of traces) if (before) (keysAt.get(before) ?? keysAt.set(before, []).get(before))?.push(key);

  const state = new State();
  for (const [revision, keys] of keysAt) {
    // The keys of a range delete have no others between them, so a few pages hold them all.
    const span = { start: keys.sort()[0] ?? '', end: `${keys.at(-1)}\0` };
    const isDense = keys.length > 1 && (await countKeys(span, revision)) === keys.length;
    await state.read(isDense ? [span] : keys.map(keyRange), revision, signal);
  }
  return state;
}

export async function planRevert(range: Range, text: string, signal: AbortSignal): Promise<Plan> {
  const revisions = parseRevisions(text);
  if (!revisions) throw new UndoError(t('Enter revisions such as 1042 or 1041-1100,1102.'));
  const previewedAt = await previewRevision(range, Math.max(...revisions.map(([, last]) => last)));
  const { traces, now, reverted } = await traceKeys(range, revisions, previewedAt, signal);

  const isKept = (key: Bytes) => Boolean(traces.get(key)?.hasLaterWrite);
  const groups = await classify(traces.keys(), await readEarlier(traces, signal), now, isKept);
  const authors = await revisionAuthors([...reverted]);
  return { ...groups, flag: `--revisions=${text.replace(/\s/g, '')}`, isRewind: false, previewedAt, authors };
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
