// The recent changes in a range of keys.
import { type Burst, type Change, toBursts } from './bursts';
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
  const authors = await revisionAuthors(changes.map(({ revision }) => revision));
  const bursts = toBursts(changes.map((change) => ({ ...change, ...authors.get(change.revision) })));
  // The oldest burst may have begun before the search, which matters unless many others follow it.
  const searchesOn = first > 1 && !isCompacted && depth < MAX_AUTOMATIC_DEPTH && bursts.length < ENOUGH_BURSTS;
  return searchesOn ? recentChanges(range, signal, depth * DEPTH_FACTOR) : { bursts, depth, first, isCompacted };
}
