// Watches: following a prefix across interruptions, and replaying the history of a key.
import type { Bytes } from '../values/bytes';
import type { WireKeyValue } from './keys';
import { type Range, clip, contains, keyRange, wireRange } from './ranges';
import { readableRanges, syncSession } from './session';
import { holdsStream } from './streams';
import { ApiError, Code, TIMEOUT_MS, hasCode, send } from './transport';

const RETRY_MS = 1000;

/** A silent turn ends early. That loses nothing, because the next one continues from the same cursors. */
const TURN_SILENCE_MS = 500;

export interface WireEvent {
  type?: 'DELETE';
  kv: WireKeyValue;
}

interface WatchResponse {
  header?: { revision?: string };
  watch_id?: string;
  created?: boolean;
  canceled?: boolean;
  cancel_reason?: string;
  compact_revision?: string;
  events?: WireEvent[];
}

/** A watched range, with the first revision that it has not delivered. 0 stands for the present. */
export interface Cursor extends Range {
  next: number;
}

export interface Observer {
  /** The position in the history, which outlives a call of `watchPrefix`. */
  cursors: Cursor[];
  /** Events up to the revision `present` happened before the stream was opened. */
  events(events: WireEvent[], present: number): void;
  connected(isConnected: boolean): void;
  /** These revisions were compacted before their events could be delivered. */
  gap(first: number, last: number): void;
}

/** The responses on a stream. It ends after `silenceMs` without data, if that is given. */
async function* responses(
  route: string,
  requests: object[],
  signal: AbortSignal,
  silenceMs?: number,
): AsyncGenerator<WatchResponse> {
  const response = await send(route, requests.map((request) => JSON.stringify(request)).join('\n'), signal);
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  const close = () => void reader?.cancel().catch(() => undefined);
  const closeAfterSilence = () => (silenceMs ? setTimeout(close, silenceMs) : 0);
  let [partial, timer] = ['', closeAfterSilence()];
  try {
    for (let chunk = await reader?.read(); chunk?.value !== undefined; chunk = await reader?.read()) {
      clearTimeout(timer);
      timer = closeAfterSilence();
      const [first = '', ...rest] = chunk.value.split('\n');
      partial += first;
      for (const part of rest) {
        const { result, error } = JSON.parse(partial) as { result?: WatchResponse; error?: { code: number; message: string } };
        if (!result) throw new ApiError(error?.code ?? Code.Unavailable, error?.message ?? '');
        if (result.canceled && !result.compact_revision) throw refusal(result.cancel_reason ?? '');
        yield result;
        partial = part;
      }
    }
  } catch (error) {
    throw error instanceof ApiError ? error : new ApiError(Code.Unavailable, (error as Error).message);
  } finally {
    clearTimeout(timer);
    close();
  }
}

const refusal = (reason: string) => new ApiError(/permission denied/.test(reason) ? Code.Denied : Code.Invalid, reason);

const isProgress = ({ created, canceled, events }: WatchResponse) => !created && !canceled && !events;

/** Reads one stream. A tab that may not hold a stream open leaves it as soon as it has caught up. */
async function follow(prefix: Bytes, observer: Observer, signal: AbortSignal): Promise<boolean> {
  // The readable ranges may have changed. Each continues from the earliest of the cursors that it overlaps.
  const before = observer.cursors.filter((cursor) => cursor.next);
  const cursors = readableRanges(prefix).map(({ start, end }) => {
    const positions = before.filter((cursor) => clip([cursor], { start, end }).length).map((cursor) => cursor.next);
    return { start, end, next: positions.length ? Math.min(...positions) : 0 };
  });
  const isNew = ({ kv }: WireEvent) =>
    !before.some((cursor) => Number(kv.mod_revision) < cursor.next && contains(cursor, keyRange(atob(kv.key))));
  const creates = cursors.map((cursor, index) => ({
    create_request: { ...wireRange(cursor), watch_id: index + 1, start_revision: cursor.next, progress_notify: true },
  }));
  const isTurn = !holdsStream.value;
  let [present, created] = [0, 0];

  for await (const response of responses(
    'v3/watch',
    [...creates, { progress_request: {} }],
    signal,
    isTurn ? TURN_SILENCE_MS : 0,
  )) {
    const revision = Number(response.header?.revision);
    const cursor = cursors[Number(response.watch_id) - 1];
    if (cursor && response.compact_revision) {
      observer.gap(cursor.next, Number(response.compact_revision) - 1);
      cursor.next = Number(response.compact_revision);
      observer.cursors = cursors;
      return true;
    }
    if (cursor && response.created) {
      [present, cursor.next] = [revision, cursor.next || revision + 1];
      if (++created === cursors.length) observer.connected(true);
    }
    if (cursor && response.events) {
      cursor.next = Number(response.events.at(-1)?.kv.mod_revision) + 1;
      observer.events(response.events.filter(isNew), present);
    }
    // The response to a progress request names no watch, and covers all of them.
    const progressed = isProgress(response) ? (cursor ? [cursor] : cursors) : [];
    for (const each of progressed) each.next = Math.max(each.next, revision + 1);
    observer.cursors = cursors;
    if (isTurn && created === cursors.length && cursors.every((each) => each.next > present)) return true;
  }
  return isTurn;
}

/** Runs until `signal` aborts. Rejects if a limit refuses the watch, or the cluster does although the session is up to date. */
export async function watchPrefix(prefix: Bytes, observer: Observer, signal: AbortSignal) {
  for (let wasRefused = false; !signal.aborted;) {
    try {
      const isHealthy = await follow(prefix, observer, signal);
      if (!isHealthy) observer.connected(false);
      wasRefused = false;
    } catch (error) {
      if (signal.aborted) return;
      observer.connected(false);
      const isRefused = hasCode(error, Code.Denied) || (hasCode(error, Code.Invalid) && !(error as ApiError).needsLogin);
      if ((isRefused && wasRefused) || (error instanceof ApiError && error.isLimited)) throw error;
      wasRefused = isRefused;
      // This renews an expired token, and reads the permissions that remain.
      await syncSession();
      if (isRefused) continue;
    }
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}

/**
 * Delivers the events of the revisions `first` to `last`, oldest first. If some are compacted, it stops and returns the compact revision.
 * It fails unless the member proves that the events are complete.
 */
export async function replay(
  range: Range,
  first: number,
  last: number,
  onEvent: (event: WireEvent) => void,
  signal: AbortSignal,
) {
  if (first > last) return undefined;
  const request = { create_request: { ...wireRange(range), start_revision: first } };
  for await (const response of responses('replay', [request], signal, TIMEOUT_MS)) {
    if (response.compact_revision) return Number(response.compact_revision);
    const events = response.events ?? [];
    events.filter(({ kv }) => Number(kv.mod_revision) <= last).forEach(onEvent);
    const reached = isProgress(response) ? response.header?.revision : events.at(-1)?.kv.mod_revision;
    if (Number(reached) >= last) return undefined;
  }
  throw new ApiError(Code.Unavailable, 'the history is incomplete');
}

/** The uncompacted events of a key before the revision `until`, oldest first. Returns whether earlier ones may have been compacted. */
export async function replayKey(key: Bytes, until: number, onEvent: (event: WireEvent) => void, signal: AbortSignal, from = 1) {
  const compacted = await replay(keyRange(key), from, until - 1, onEvent, signal);
  if (compacted) await replayKey(key, until, onEvent, signal, compacted);
  return Boolean(compacted);
}
