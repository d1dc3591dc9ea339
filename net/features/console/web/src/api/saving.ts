// Saving a key from a dialog, where an attempt can end without a response and be repeated.
import type { Bytes } from '../values/bytes';
import { type KeyValue, getKey, saveKey } from './keys';
import { getLease, grantLease, revokeLease } from './leases';
import { ApiError } from './transport';

/** The version of the key that a save replaces. Undefined means that the key must not exist. */
export type Base = Pick<KeyValue, 'modified' | 'version' | 'lease'> | undefined;

export interface Change {
  key: Bytes;
  value: Bytes;
  /** The key is attached to a new lease if this is given, and otherwise to `lease`, if any. */
  ttl?: number;
  lease?: string;
}

export interface Conflict {
  key: Bytes;
  cause: 'exists' | 'written' | 'deleted' | 'leaseEnded';
  current?: KeyValue;
}

export type Result = { saved: NonNullable<Base>; conflict?: undefined } | { conflict: Conflict };

/** An attempt may have been applied, but the key does not show it yet. */
export class UnconfirmedSave extends Error {
  constructor(readonly reason: ApiError) {
    super(reason.message);
  }
}

async function causeOf(base: Base, current?: KeyValue): Promise<Conflict['cause']> {
  if (current) return base ? 'written' : 'exists';
  return base?.lease && (await getLease(base.lease)).expires === undefined ? 'leaseEnded' : 'deleted';
}

export class Saver {
  /** The attempts without a response, as they would appear in the store. */
  private readonly unconfirmed: (Change & { version: number })[] = [];

  private attemptBehind(kv?: KeyValue) {
    const fields = ['key', 'value', 'lease', 'version'] as const;
    return this.unconfirmed.find((attempt) => fields.every((field) => attempt[field] === kv?.[field]));
  }

  async save(base: Base, change: Change, signal: AbortSignal): Promise<Result> {
    const { key, value, ttl } = change;
    const lease = ttl ? await grantLease(ttl, undefined, signal) : change.lease;
    const version = (base?.version ?? 0) + 1;
    let current: KeyValue | undefined;
    try {
      const outcome = await saveKey(key, base?.modified ?? 0, { value, lease }, signal);
      if (outcome.succeeded) return { saved: { modified: outcome.revision, version, lease } };
      current = outcome.current;
      if (ttl && lease) await revokeLease(lease);
    } catch (error) {
      if (!(error instanceof ApiError && error.isUnconfirmed)) throw error;
      this.unconfirmed.push({ key, value, ttl, lease, version });
      current = await getKey(key).catch(() => undefined);
      if (!current || this.attemptBehind(current)?.value !== value) throw new UnconfirmedSave(error);
    }

    const own = this.attemptBehind(current);
    if (!current || !own) return { conflict: { key, current, cause: await causeOf(base, current) } };
    return own.value === value && own.ttl === ttl ? { saved: current } : this.save(current, change, signal);
  }
}
