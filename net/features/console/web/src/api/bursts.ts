// Groups revisions into bursts, by the same rules as `reevectl history --prefix`.
import { formatRevisions } from './revisions';

/** A longer pause ends a burst. It exceeds the second to which older times are rounded. */
const MAX_PAUSE_MS = 2000;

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

/** The revision and the time are those of its last change. */
export interface Burst extends Change {
  revisions: string;
}

const seriesOf = (user: string | undefined, hasPuts: boolean, hasDeletes: boolean) => JSON.stringify([user, hasPuts, hasDeletes]);

function continues(last: Change, next: Change) {
  if (last.time !== undefined && next.time !== undefined) return Math.abs(next.time - last.time) <= MAX_PAUSE_MS;
  return last.time === next.time && next.revision === last.revision + 1;
}

/** Newest first. */
export function toBursts(changes: Change[]): Burst[] {
  type Run = { sum: Change; revisions: number[] };
  const [runs, open] = [[] as Run[], new Map<string, Run>()];
  for (const change of changes.toSorted((a, b) => a.revision - b.revision)) {
    // Deletes stay apart from puts, also where the users are unknown.
    const series = seriesOf(change.user, change.created + change.updated > 0, change.deleted > 0);
    let run = open.get(series);
    if (!run || !continues(run.sum, change)) {
      runs.push((run = { sum: { ...change, created: 0, updated: 0, deleted: 0 }, revisions: [] }));
      open.set(series, run);
      // The puts after a delete may be its repair, so they do not join the puts before it.
      if (change.deleted) open.delete(seriesOf(change.user, true, false));
    }

    for (const count of ['created', 'updated', 'deleted'] as const) run.sum[count] += change[count];
    [run.sum.revision, run.sum.time] = [change.revision, change.time];
    run.revisions.push(change.revision);
  }
  const bursts = runs.map(({ sum, revisions }) => ({ ...sum, revisions: formatRevisions(revisions) }));
  return bursts.sort((a, b) => b.revision - a.revision);
}
