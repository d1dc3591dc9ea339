// Writes the steps of an undo, across elections and restarts of the member. Each write is conditional, so it can be repeated.
import { t } from '../i18n';
import type { Bytes } from '../values/bytes';
import { readIdentity } from '../values/kubernetes';
import { explain } from './errors';
import { type WireKeyValue, toKeyValue } from './keys';
import type { Range } from './ranges';
import { nextContact } from './session';
import { ApiError, call } from './transport';
import { type Step, isSameState, stateAfter } from './undo';
import { type WireEvent, replay } from './watch';

const BATCH_BYTES = 500_000;
const BATCH_KEYS = 64;

/** How often a request is sent before the undo gives up. */
const MAX_ATTEMPTS = 5;

type Header = { header: { revision: string } };

/** A Kubernetes watch resumes after a revision, so it would miss the other keys of a shared one. */
const needsOwnRevision = ({ key, earlier, current }: Step) =>
  key.startsWith('/registry/') || [earlier, current].some((kv) => kv && readIdentity(kv.value));

function nextBatch(steps: Step[]) {
  let bytes = 0;
  const ends = (step: Step) =>
    (bytes += 3 * step.key.length + (step.earlier?.value.length ?? 0)) > BATCH_BYTES || needsOwnRevision(step);
  const end = steps.findIndex(ends);
  return end < 0 ? steps : steps.slice(0, Math.max(end, 1));
}

function ifUnchanged({ key: name, earlier, current }: Step) {
  const key = btoa(name);
  const write = earlier
    ? { request_put: { key, value: btoa(earlier.value), lease: earlier.lease } }
    : { request_delete_range: { key } };
  const compare = [{ key, target: 'MOD', result: 'EQUAL', mod_revision: current?.modified ?? 0 }];
  return { request_txn: { compare, success: [write], failure: [{ request_range: { key } }] } };
}

async function retrying<T>(attempt: () => Promise<T>, signal: AbortSignal): Promise<T> {
  for (let attempts = 1; ; attempts++) {
    try {
      return await attempt();
    } catch (error) {
      signal.throwIfAborted();
      if (!(error instanceof ApiError && error.isDisconnected) || attempts === MAX_ATTEMPTS) throw error;
      await nextContact(signal);
    }
  }
}

/** One undo. After an interruption, `run` continues it with the steps of a new plan. */
export class Restoration {
  readonly restored = new Map<Bytes, Step>();
  /** The revisions that it has written. */
  readonly revisions = new Set<number>();
  /** The keys that the last run did not restore, with the reasons. */
  readonly failures = new Map<Bytes, string>();
  /** The steps that were sent without a response. */
  readonly unconfirmed = new Map<Bytes, Step>();
  /** The revision of the first plan. */
  private since?: number;

  constructor(private readonly range: Range) {}

  async run(all: Step[], previewedAt: number, progress: (done: number) => void, signal: AbortSignal) {
    this.since ??= previewedAt;
    this.failures.clear();

    // A transaction cannot detect that a missing key was created and deleted again while the user read the preview.
    const changes = await this.eventsAfter(previewedAt, new Set(all.map(({ key }) => key)), signal);
    // The deletes come first, so that the keys of both states never count against a quota together.
    const steps = all.filter(({ key }) => !changes.has(key)).sort((a, b) => Number(!b.earlier) - Number(!a.earlier));
    for (const step of all) {
      const last = changes.get(step.key)?.at(-1);
      if (last) this.settle(step, isSameState(step.earlier, stateAfter(last)));
    }

    for (let [done, size] = [0, BATCH_KEYS]; done < steps.length;) {
      const batch = nextBatch(steps.slice(done, done + size));
      const refusal = await retrying(() => this.write(batch, signal), signal);
      // A refused transaction writes nothing. Halving it finds the cluster's limit, or the key that is the cause.
      if (refusal && batch.length > 1) {
        size = Math.ceil(batch.length / 2);
        continue;
      }
      if (refusal) batch.forEach(({ key }) => this.failures.set(key, explain(refusal)));
      [done, size] = [done + batch.length, Math.min(size * 2, BATCH_KEYS)];
      progress(all.length - steps.length + done);
    }
    await this.verify(this.since, signal);
  }

  private settle(step: Step, isRestored: boolean) {
    if (isRestored) this.restored.set(step.key, step);
    else this.failures.set(step.key, t('It changed after the preview.'));
  }

  /** Returns the error if the cluster refuses the batch. */
  private async write(batch: Step[], signal: AbortSignal) {
    type Inner = { succeeded?: boolean; responses?: { response_range?: { kvs?: WireKeyValue[] } }[] };
    type Response = Header & { responses: { response_txn?: Inner }[] };
    signal.throwIfAborted();
    try {
      const { header, responses } = await call<Response>('v3/kv/txn', { success: batch.map(ifUnchanged) }, signal);
      batch.forEach((step, index) => {
        const { succeeded, responses: reads } = responses[index]?.response_txn ?? {};
        const current = reads?.[0]?.response_range?.kvs?.[0];
        if (succeeded) this.revisions.add(Number(header.revision));
        this.settle(step, succeeded ?? isSameState(step.earlier, current && toKeyValue(current)));
      });
      return undefined;
    } catch (error) {
      if (!(error instanceof ApiError) || error.needsLogin) throw error;
      if (!error.isUnconfirmed) return error;
      batch.forEach((step) => this.unconfirmed.set(step.key, step));
      throw error;
    }
  }

  /** Finds the writes that had no response, and the restored keys that another client has deleted again. */
  private async verify(since: number, signal: AbortSignal) {
    const changes = await this.eventsAfter(since, new Set([...this.restored.keys(), ...this.unconfirmed.keys()]), signal);
    for (const [key, step] of this.unconfirmed) {
      // Because of its condition, such a write is the first one after the preview.
      const first = changes.get(key)?.[0];
      if (!first || !isSameState(step.earlier, stateAfter(first))) continue;
      this.revisions.add(Number(first.kv.mod_revision));
      this.restored.set(key, step);
      this.failures.delete(key);
    }
    this.unconfirmed.clear();

    for (const [key, { earlier }] of this.restored) {
      const isLost = earlier && !earlier.lease && changes.get(key)?.at(-1)?.type === 'DELETE';
      if (isLost) this.failures.set(key, t('Another client deleted it again.'));
    }
  }

  /** The first and the last event of each of the keys after a revision, unless those have been compacted. */
  private eventsAfter(revision: number, keys: Set<Bytes>, signal: AbortSignal) {
    return retrying(async () => {
      // This read is linearizable, because it must see all writes so far.
      const { header } = await call<Header>('v3/kv/range', { key: btoa(this.range.start), count_only: true }, signal);
      const events = new Map<Bytes, WireEvent[]>();
      const add = (event: WireEvent) => {
        const key = atob(event.kv.key);
        if (keys.has(key)) events.set(key, [events.get(key)?.[0] ?? event, event]);
      };
      await replay(this.range, revision + 1, Number(header.revision), add, signal);
      return events;
    }, signal);
  }
}
