// Statistics and recent events of a watched prefix. Memory is bounded, and the page is updated on a timer, not for each event.
import { useEffect, useLayoutEffect, useMemo, useState } from 'preact/hooks';
import { folderOf, keyRange, prefixRange } from '../api/ranges';
import { generation, mayRead } from '../api/session';
import { claimStream, holdsStream } from '../api/streams';
import { loginRequired } from '../api/transport';
import { revisionTimes } from '../api/journal';
import { type Cursor, type Observer, type WireEvent, watchPrefix } from '../api/watch';
import { keyLabel } from '../ui/controls';
import { useStore } from '../ui/store';
import { type Bytes, base64Size, plainText, visible } from '../values/bytes';
import { MASK, isSecret, readEnvelope } from '../values/kubernetes';

export const MAX_EVENTS = 100;
const MAX_GROUPS = 1000;
const MAX_SAMPLES = 120;
const RENDER_MS = 250;
const SAMPLE_MS = 1000;

/** After a longer absence a view starts again, because to catch up the member would send every value that was written meanwhile. */
const MAX_ABSENCE_MS = 300_000;

/** Larger values are neither kept nor previewed. */
const MAX_PREVIEW_BYTES = 16_000;
const PREVIEW_CHARACTERS = 120;

export interface Change {
  id: number;
  /** When it arrived, and when it happened. For a replayed event, only the member knows the latter. */
  arrived: number;
  time?: number;
  event: WireEvent;
  size: number;
}

export function preview({ event: { kv } }: Change): string {
  const value = atob(kv.value ?? '');
  if (value && isSecret(atob(kv.key), value)) return MASK;
  const [envelope, text] = [readEnvelope(value), plainText(value)];
  if (envelope) return `${envelope.kind} ${envelope.apiVersion}`;
  return text === undefined ? keyLabel(value.slice(0, PREVIEW_CHARACTERS / 4)) : visible(text.slice(0, PREVIEW_CHARACTERS));
}

export const isReadable = ({ event }: Change) => mayRead(keyRange(atob(event.kv.key)));

export class Activity implements Observer {
  readonly started = Date.now();
  /** Writes by folder. The empty name counts keys outside any folder, and all folders beyond the limit. */
  readonly groups = new Map<Bytes, number>();
  /** Newest first. */
  changes: Change[] = [];
  samples: { time: number; puts: number; deletes: number }[] = [];
  total = 0;
  isConnected = false;
  /** The revisions whose events may be missing. */
  missed?: { first: number; last: number };
  /** When the user left the view. A sign-in does not count, however long it takes. */
  closedAt = Infinity;
  cursors: Cursor[] = [];
  error?: Error;
  private hasReplays = false;
  private current = { time: Date.now(), puts: 0, deletes: 0 };

  constructor(readonly prefix: Bytes) {}

  events(events: WireEvent[], present: number) {
    for (const { type, kv } of events) {
      const folder = folderOf(atob(kv.key), this.prefix.length) ?? '';
      const group = this.groups.size < MAX_GROUPS || this.groups.has(folder) ? folder : '';
      this.groups.set(group, (this.groups.get(group) ?? 0) + 1);
      this.current[type ? 'deletes' : 'puts']++;
    }
    this.total += events.length;
    const toChange = (event: WireEvent, age: number): Change => {
      const size = base64Size(event.kv.value ?? '');
      if (size > MAX_PREVIEW_BYTES) delete event.kv.value;
      const [arrived, isReplay] = [Date.now(), Number(event.kv.mod_revision) <= present];
      this.hasReplays ||= isReplay;
      return { id: this.total - age, arrived, time: isReplay ? undefined : arrived, event, size };
    };
    this.changes = [...events.slice(-MAX_EVENTS).reverse().map(toChange), ...this.changes].slice(0, MAX_EVENTS);
  }

  connected(isConnected: boolean) {
    this.isConnected = isConnected;
  }

  gap(first: number, last: number) {
    this.missed = { first: Math.min(first, this.missed?.first ?? first), last: Math.max(last, this.missed?.last ?? last) };
  }

  /** Drops what the user may no longer read. */
  forgetDenied() {
    this.changes = this.changes.filter(isReadable);
    for (const folder of this.groups.keys()) if (!mayRead(prefixRange(folder))) this.groups.delete(folder);
  }

  /** Asks for the times of the replayed events. */
  async dateReplays() {
    if (!this.hasReplays) return;
    this.hasReplays = false;
    const revision = ({ event }: Change) => Number(event.kv.mod_revision);
    const undated = this.changes.filter((change) => !change.time);
    // etcd does not record times.
    const times = await revisionTimes([...new Set(undated.map(revision))]).catch(() => undefined);
    for (const change of undated) change.time = times?.get(revision(change));
  }

  /** A sample spans an outage, so that the replayed events are not shown as a burst. */
  sample() {
    const [time, { time: since, puts, deletes }] = [Date.now(), this.current];
    if (time - since < SAMPLE_MS || !this.isConnected) return;
    const seconds = (time - since) / 1000;
    this.samples = [...this.samples.slice(1 - MAX_SAMPLES), { time, puts: puts / seconds, deletes: deletes / seconds }];
    this.current = { time, puts: 0, deletes: 0 };
  }
}

/** The last activity of each view. Live resumes it when the user returns, and Usage after the user has signed in again. */
const kept = new Map<string, Activity>();

export const forgetActivity = () => kept.clear();

export function useActivity(view: 'live' | 'usage', prefix: Bytes): Activity {
  const last = kept.get(view);
  const resumes = last?.prefix === prefix && Date.now() - last.closedAt <= MAX_ABSENCE_MS;
  const activity = useMemo(() => (resumes ? last : new Activity(prefix)), [prefix]);
  const [, setTick] = useState(0);
  useLayoutEffect(() => {
    kept.set(view, activity);
    claimStream();
    addEventListener('focus', claimStream);
    return () => {
      removeEventListener('focus', claimStream);
      activity.connected(false);
      activity.closedAt = loginRequired.value ? Infinity : Date.now();
      if (view === 'usage' && !loginRequired.value) kept.delete(view);
    };
  }, [activity]);

  // The watch starts again from its cursors after each refresh, which includes a change of permissions.
  useEffect(() => {
    const stop = new AbortController();
    activity.error = undefined;
    activity.forgetDenied();
    watchPrefix(prefix, activity, stop.signal).catch((error: Error) => (activity.error = error));
    const timer = setInterval(() => {
      activity.sample();
      void activity.dateReplays();
      setTick((tick) => tick + 1);
    }, RENDER_MS);
    return () => {
      stop.abort();
      clearInterval(timer);
    };
  }, [activity, useStore(generation), useStore(holdsStream)]);
  return activity;
}
