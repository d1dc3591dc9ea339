// Writes the lines of an import, across elections and restarts of the member.
import { t } from '../i18n';
import { escapeBytes } from '../values/bytes';
import { explain } from './errors';
import { type WireKeyValue, getKey } from './keys';
import { getLease, grantLease } from './leases';
import { nextContact } from './session';
import type { ImportLine } from './transfer';
import { ApiError, call } from './transport';

const BATCH_BYTES = 500_000;
const BATCH_KEYS = 64;

/** How often a batch is sent before the import gives up. */
const MAX_ATTEMPTS = 5;

type Put = { key: string; value: string; lease?: string };
type Header = { header: { revision: string } };

const isTooLarge = (error: unknown) => error instanceof ApiError && /request is too large/.test(error.message);

/** One import. After an error, `run` continues with the first line that is not done. */
export class Importer {
  done = 0;
  written = 0;
  /** Keys that are skipped because their lease has ended, and the file has no TTL to grant it again. */
  leaseless = 0;
  /** The ID of each lease in the file, or null if it has ended. */
  private readonly leases = new Map<string, string | null>();
  /** The last revision seen, and the end of the lines that were sent after it without a response. */
  private revision = 0;
  private unconfirmedEnd = 0;

  constructor(
    readonly lines: ImportLine[],
    readonly overwrites: boolean,
  ) {}

  async run(progress: (done: number) => void, signal: AbortSignal) {
    for (let [size, attempts] = [BATCH_KEYS, 0]; this.done < this.lines.length;) {
      const batch = this.nextBatch(size);
      try {
        await this.write(batch, signal);
        progress((this.done += batch.length));
        [size, attempts] = [Math.min(size * 2, BATCH_KEYS), 0];
      } catch (error) {
        if (!(error instanceof ApiError) || error.needsLogin) throw error;
        if (error.isUnconfirmed) {
          this.unconfirmedEnd = Math.max(this.unconfirmedEnd, this.done + batch.length);
          if (!error.isDisconnected || ++attempts === MAX_ATTEMPTS) throw error;
          await nextContact(signal);
        } else if (batch.length > 1) {
          // A refused transaction writes nothing. Halving it finds the cluster's limit, or the key that is the cause.
          size = Math.ceil(batch.length / 2);
        } else {
          const key = escapeBytes(batch[0]?.key ?? '');
          throw new Error(t('The key {key} was not imported. {reason}', { key, reason: explain(error) }), { cause: error });
        }
      }
    }
  }

  private nextBatch(size: number) {
    let bytes = 0;
    const fits = (line: ImportLine, index: number) => (bytes += line.key.length + line.value.length) <= BATCH_BYTES || !index;
    return this.lines.slice(this.done, this.done + size).filter(fits);
  }

  private async write(batch: ImportLine[], signal: AbortSignal) {
    const puts: Put[] = [];
    for (const line of batch) {
      const lease = await this.leaseFor(line, signal);
      if (lease !== null) puts.push({ key: btoa(line.key), value: btoa(line.value), lease });
    }
    this.revision ||= Number((await call<Header>('v3/maintenance/status', {}, signal)).header.revision);

    const [first] = puts;
    const written = await this.writeTogether(puts, signal).catch((error: unknown) => {
      if (first && puts.length === 1 && isTooLarge(error)) return this.writeAlone(first, signal);
      throw error;
    });
    this.written += written;
    this.leaseless += batch.length - puts.length;
  }

  /** Returns the number of keys written. */
  private async writeTogether(puts: Put[], signal: AbortSignal) {
    type Inner = { succeeded?: boolean; responses?: { response_range?: { kvs?: WireKeyValue[] } }[] };
    const ifNew = (put: Put) => ({
      compare: [{ key: put.key, target: 'CREATE', result: 'EQUAL', create_revision: 0 }],
      success: [{ request_put: put }],
      // A key that has appeared since an attempt without a response was written by that attempt.
      failure: this.done < this.unconfirmedEnd ? [{ request_range: { key: put.key, keys_only: true } }] : [],
    });
    const success = puts.map((put) => (this.overwrites ? { request_put: put } : { request_txn: ifNew(put) }));
    const { header, responses = [] } = await call<Header & { responses?: { response_txn?: Inner }[] }>(
      'v3/kv/txn',
      { success },
      signal,
    );

    const isWritten = ({ succeeded, responses }: Inner = {}) =>
      this.overwrites || succeeded || Number(responses?.[0]?.response_range?.kvs?.[0]?.create_revision) > this.revision;
    const written = responses.filter((response) => isWritten(response.response_txn)).length;
    if (this.done + puts.length >= this.unconfirmedEnd) this.revision = Number(header.revision);
    return written;
  }

  /** A value at the size limit fits only in a plain put, which has no condition. So the key is checked before and after it. */
  private async writeAlone(put: Put, signal: AbortSignal) {
    const exists = async () => (await call<{ count?: string }>('v3/kv/range', { key: put.key, count_only: true }, signal)).count;
    if (!this.overwrites && (await exists())) return 0;
    const revision = Number((await call<Header>('v3/kv/put', put, signal)).header.revision);
    if (this.overwrites || (await getKey(atob(put.key), { revision, keys_only: true }))?.version === 1) return 1;
    const key = escapeBytes(atob(put.key));
    throw new Error(
      t('Another client created {key} at the same moment, and the import replaced it. Its History has that value.', { key }),
    );
  }

  /** Grants the lease of a line unless it exists, and returns its ID. */
  private async leaseFor({ lease, ttl }: ImportLine, signal: AbortSignal) {
    if (!lease && !ttl) return undefined;
    const name = `${lease} ${ttl}`;
    const find = async () => {
      if (!ttl) return lease && (await getLease(lease)).expires !== undefined ? lease : null;
      return grantLease(ttl, lease, signal).catch((error: ApiError) => {
        if (lease && /lease already exists/.test(error.message)) return lease;
        throw error;
      });
    };
    if (!this.leases.has(name)) this.leases.set(name, await find());
    return this.leases.get(name);
  }
}
