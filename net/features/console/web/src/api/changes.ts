// The recent changes in a range of keys.
import { type Burst, type Change, completeBursts, toBursts } from './bursts';
import { revisionAuthors } from './journal';
import { currentRevision } from './keys';
import { type Range, clip } from './ranges';
import { session } from './session';
import { type WireEvent, replay } from './watch';

/** The member scans the events of all keys, and sends the values too. So the search widens only while it finds little. */
const FIRST_DEPTH = 1000;
const MAX_AUTOMATIC_DEPTH = 100_000;
const ENOUGH_BURSTS = 10;
export const DEPTH_FACTOR = 10;

export interface Changes {
  bursts: Burst[];
  /** The number of revisions that were searched, and the first of them. */
  depth: number;
  first: number;
  isCompacted: boolean;
}

async function search(ranges: Range[], first: number, last: number, signal: AbortSignal): Promise<[Change[], number]> {
  const changes = new Map<number, Change>();
  const count = ({ type, kv }: WireEvent) => {
    const revision = Number(kv.mod_revision);
    const change = changes.get(revision) ?? { revision, key: atob(kv.key), created: 0, updated: 0, deleted: 0 };
    change[type === 'DELETE' ? 'deleted' : kv.version === '1' ? 'created' : 'updated']++;
    changes.set(revision, change);
  };
  for (const range of ranges) {
    const compacted = await replay(range, first, last, count, signal);
    if (compacted) return search(ranges, compacted + 1, last, signal);
  }
  return [[...changes.values()], first];
}

export async function recentChanges(range: Range, signal: AbortSignal, depth = FIRST_DEPTH): Promise<Changes> {
  const readable = clip(session.value.readable, range);
  const last = await currentRevision(readable[0] ?? range);
  const wanted = Math.max(1, last - depth + 1);
  const [changes, first] = await search(readable.length ? readable : [range], wanted, last, signal);

  const isCompacted = first > wanted;
  const authors = await revisionAuthors([first - 1, ...changes.map(({ revision }) => revision)]);
  const bursts = toBursts(changes.map((change) => ({ ...change, ...authors.get(change.revision) })));
  if (first === 1 || isCompacted) return { bursts, depth, first, isCompacted };

  // Reverting a burst that began before the search would leave a part of it in place.
  const complete = completeBursts(bursts, { revision: first - 1, ...authors.get(first - 1) });
  if (complete.length >= ENOUGH_BURSTS) {
    return { bursts: complete, depth, first: (bursts[complete.length]?.revision ?? first - 1) + 1, isCompacted };
  }
  return depth < MAX_AUTOMATIC_DEPTH ? recentChanges(range, signal, depth * DEPTH_FACTOR) : { bursts, depth, first, isCompacted };
}
