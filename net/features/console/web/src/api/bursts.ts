// Groups revisions into bursts, by the same rules as `reevectl history --prefix`.
import { formatRevisions } from './revisions';

/** A longer pause ends a burst. It exceeds the second to which older times are rounded. */
const MAX_PAUSE_MS = 2000;

/** A revision that changes this many keys is not mixed with small ones, because it may be the mistake that the reader looks for. */
const MANY_KEYS = 10;

export interface Change {
  revision: number;
  time?: number;
  user?: string;
  created: number;
  updated: number;
  deleted: number;
  /** One of the keys. */
  key: string;
}

type Moment = Pick<Change, 'revision' | 'time'>;

/** The revision and the time are those of its last change. */
export interface Burst extends Change {
  revisions: string;
  start: Moment;
  /** Oldest first. */
  changes: Change[];
}

export const countKeys = ({ created, updated, deleted }: Change) => created + updated + deleted;

function continues(last?: Moment, next?: Moment) {
  if (!last || !next) return false;
  if (last.time !== undefined && next.time !== undefined) return Math.abs(next.time - last.time) <= MAX_PAUSE_MS;
  return last.time === next.time && next.revision === last.revision + 1;
}

/** Whether both could be batches of one command: they are of one kind, and within a factor of four in size. */
function resembles(a: Change, b: Change) {
  const isSameKind = !a.deleted === !b.deleted && !(a.created + a.updated) === !(b.created + b.updated);
  return isSameKind && countKeys(a) <= 4 * countKeys(b) && countKeys(b) <= 4 * countKeys(a);
}

/**
 * Splits one user's changes. The puts before a delete may have created its keys, and those after it may be its repair, so they
 * stay apart from it. Puts between the deletes of one burst are turns of the same loop. Large revisions share a run if they resemble
 * its first, because an import or a move would otherwise fill the list.
 */
function split(changes: Change[]): Change[][] {
  const [runs, puts, batches] = [[] as Change[][], [] as Change[], [] as Change[]];
  let [leadingPuts, deletes, longestTurn] = [[] as Change[], [] as Change[], 0];
  // A loop may begin or end with puts. They belong to it if there are no more of them than in its other turns.
  const endDeletes = () => {
    const begins = leadingPuts.length <= longestTurn && continues(leadingPuts.at(-1), deletes[0]);
    const ends = puts.length <= longestTurn && continues(deletes.at(-1), puts[0]);
    runs.push([...(begins ? leadingPuts.splice(0) : []), ...deletes, ...(ends ? puts.splice(0) : [])], leadingPuts);
    [leadingPuts, deletes, longestTurn] = [[], [], 0];
  };
  const end = () => {
    endDeletes();
    runs.push(puts.splice(0), batches.splice(0));
  };

  for (const change of changes) {
    if (countKeys(change) >= MANY_KEYS) {
      if (!(batches[0] && resembles(batches[0], change) && continues(batches.at(-1), change))) {
        if (change.deleted) end();
        runs.push(batches.splice(0));
      }
      batches.push(change);
    } else if (!change.deleted) {
      if (puts.length && !continues(puts.at(-1), change)) end();
      puts.push(change);
    } else if (continues(deletes.at(-1), change)) {
      longestTurn = Math.max(longestTurn, puts.length);
      for (const each of [...puts.splice(0), change]) deletes.push(each);
    } else {
      endDeletes();
      [leadingPuts, deletes] = [puts.splice(0), [change]];
    }
  }
  end();
  return runs;
}

function summarize(run: Change[]): Burst[] {
  const [start, last] = [run[0], run.at(-1)];
  if (!start || !last) return [];
  const sum = (count: 'created' | 'updated' | 'deleted') => run.reduce((total, change) => total + change[count], 0);
  const counts = { created: sum('created'), updated: sum('updated'), deleted: sum('deleted') };
  return [
    { ...last, ...counts, key: start.key, start, changes: run, revisions: formatRevisions(run.map(({ revision }) => revision)) },
  ];
}

/** The revisions of a burst one by one, newest first. */
export const openBurst = ({ changes }: Burst) => changes.flatMap((change) => summarize([change])).reverse();

/** Newest first. */
export function toBursts(changes: Change[]): Burst[] {
  const byUser = new Map<string | undefined, Change[]>();
  for (const change of changes.toSorted((a, b) => a.revision - b.revision)) {
    (byUser.get(change.user) ?? byUser.set(change.user, []).get(change.user))?.push(change);
  }
  const runs = [...byUser.values()].flatMap(split);
  return runs.flatMap(summarize).sort((a, b) => b.revision - a.revision);
}

/** The newest bursts, without the first one that may have begun at or before `unsearched`, and without those after it. */
export function completeBursts(bursts: Burst[], unsearched: Moment): Burst[] {
  const cut = bursts.findIndex(({ start }) => continues(unsearched, start));
  return cut < 0 ? bursts : bursts.slice(0, cut);
}
