// Converts between revisions and times, and finds the users who wrote revisions.
import { t } from '../i18n';
import { escapeBytes } from '../values/bytes';
import { Code, call, hasCode } from './transport';

/** The most revisions that the server looks up in one request. */
const MAX_REVISIONS = 1000;

/** An expected reason why an undo has no plan. Its message is for the user. */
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

export interface Author {
  time?: number;
  user?: string;
}

/** What the member knows of each revision. etcd knows nothing. */
export async function revisionAuthors(all: number[]): Promise<Map<number, Author>> {
  type Response = { times_ms?: string[]; users?: string[] };
  const authors = new Map<number, Author>();
  for (let from = 0; from < all.length; from += MAX_REVISIONS) {
    const revisions = all.slice(from, from + MAX_REVISIONS);
    const { times_ms = [], users = [] } = await call<Response>('v3/journal/revision-times', { revisions }).catch(
      (error: unknown): Response => {
        if (!hasCode(error, Code.Unimplemented)) throw error;
        return {};
      },
    );
    revisions.forEach((revision, index) => {
      const [time, user] = [Number(times_ms[index] ?? 0), escapeBytes(atob(users[index] ?? ''))];
      authors.set(revision, { time: time || undefined, user: user || undefined });
    });
  }
  return authors;
}

/** The time of each revision, or 0 if it is unknown. */
export async function revisionTimes(revisions: number[]): Promise<Map<number, number>> {
  const authors = await revisionAuthors(revisions.slice(0, MAX_REVISIONS));
  return new Map(revisions.map((revision) => [revision, authors.get(revision)?.time ?? 0]));
}
