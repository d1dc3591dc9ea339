// Statistics and recent events of a watched prefix. Memory is bounded, and the page is updated on a timer, not for each event.
import { useEffect, useMemo, useState } from 'preact/hooks';
import { folderOf } from '../api/ranges';
import { generation } from '../api/session';
import { type Observer, type WireEvent, watchPrefix } from '../api/watch';
import { keyLabel } from '../ui/controls';
import { useStore } from '../ui/store';
import { type Bytes, base64Size, plainText, visible } from '../values/bytes';
import { MASK, isSecret, readEnvelope } from '../values/kubernetes';

export const MAX_EVENTS = 100;
const MAX_GROUPS = 1000;
const MAX_SAMPLES = 120;
const RENDER_MS = 250;
const SAMPLE_MS = 1000;

/** Larger values are neither kept nor previewed. */
const MAX_PREVIEW_BYTES = 16_000;
const PREVIEW_CHARACTERS = 120;

export interface Change {
  id: number;
  time: number;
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

export class Activity implements Observer {
  readonly started = Date.now();
  /** Writes by folder. The empty name counts keys outside any folder, and all folders beyond the limit. */
  readonly groups = new Map<Bytes, number>();
  /** Newest first. */
  changes: Change[] = [];
  samples: { time: number; puts: number; deletes: number }[] = [];
  total = 0;
  isConnected = false;
  hasGap = false;
  error?: Error;
  private current = { time: Date.now(), puts: 0, deletes: 0 };

  constructor(readonly prefix: Bytes) {}

  events(events: WireEvent[]) {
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
      return { id: this.total - age, time: Date.now(), event, size };
    };
    this.changes = [...events.slice(-MAX_EVENTS).reverse().map(toChange), ...this.changes].slice(0, MAX_EVENTS);
  }

  connected(isConnected: boolean) {
    this.isConnected = isConnected;
  }

  gap() {
    this.hasGap = true;
  }

  sample() {
    const [time, { time: since, puts, deletes }] = [Date.now(), this.current];
    if (time - since < SAMPLE_MS) return;
    const seconds = (time - since) / 1000;
    this.samples = [...this.samples.slice(1 - MAX_SAMPLES), { time, puts: puts / seconds, deletes: deletes / seconds }];
    this.current = { time, puts: 0, deletes: 0 };
  }
}

export function useActivity(prefix: Bytes): Activity {
  const activity = useMemo(() => new Activity(prefix), [prefix]);
  const [, setTick] = useState(0);
  const [attempt, setAttempt] = useState(0);
  useEffect(() => setAttempt(attempt + Number(activity.error !== undefined)), [useStore(generation)]);
  useEffect(() => {
    const stop = new AbortController();
    activity.error = undefined;
    watchPrefix(prefix, activity, stop.signal).catch((error: Error) => (activity.error = error));
    const timer = setInterval(() => {
      activity.sample();
      setTick((tick) => tick + 1);
    }, RENDER_MS);
    return () => {
      stop.abort();
      clearInterval(timer);
    };
  }, [activity, attempt]);
  return activity;
}
