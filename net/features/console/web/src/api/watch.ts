// Follows a prefix, and resumes after the last event whenever the connection is lost.
import type { Bytes } from '../values/bytes';
import type { WireKeyValue } from './keys';
import { wireRange } from './ranges';
import { readableRanges } from './session';
import { ApiError, Code, call, send } from './transport';

const RETRY_MS = 1000;

export interface WireEvent {
  type?: 'DELETE';
  kv: WireKeyValue;
}

interface WatchLine {
  error?: { code: number; message: string };
  result?: {
    header?: { revision?: string };
    watch_id?: string;
    created?: boolean;
    canceled?: boolean;
    cancel_reason?: string;
    compact_revision?: string;
    events?: WireEvent[];
  };
}

export interface Observer {
  events(events: WireEvent[]): void;
  connected(isConnected: boolean): void;
  /** Events were compacted before they could be delivered. */
  gap(): void;
}

async function* lines(response: Response): AsyncGenerator<WatchLine> {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let partial = '';
  for (let chunk = await reader?.read(); chunk?.value !== undefined; chunk = await reader?.read()) {
    const [first = '', ...rest] = chunk.value.split('\n');
    partial += first;
    for (const part of rest) {
      yield JSON.parse(partial) as WatchLine;
      partial = part;
    }
  }
}

/** Runs until `signal` aborts. Rejects if the cluster refuses the watch. */
export async function watchPrefix(prefix: Bytes, observer: Observer, signal: AbortSignal) {
  const watches = readableRanges(prefix).map((range, index) => ({ ...wireRange(range), watch_id: index + 1, start_revision: 0 }));

  async function follow(connection: AbortSignal) {
    const body = watches.map((watch) => JSON.stringify({ create_request: watch })).join('\n');
    for await (const { result, error } of lines(await send('v3/watch', body, connection))) {
      if (!result) throw new ApiError(error?.code ?? Code.Unavailable, error?.message ?? '');
      const watch = watches[Number(result.watch_id) - 1];
      if (watch && result.compact_revision) {
        watch.start_revision = Number(result.compact_revision);
        return observer.gap();
      }
      if (result.canceled) throw new ApiError(Code.Denied, result.cancel_reason ?? '');
      if (result.created) observer.connected(true);
      const last = result.events?.at(-1)?.kv.mod_revision;
      if (watch && (last || !watch.start_revision)) watch.start_revision = Number(last ?? result.header?.revision) + 1;
      if (result.events) observer.events(result.events);
    }
  }

  while (!signal.aborted) {
    const connection = new AbortController();
    try {
      await follow(AbortSignal.any([signal, connection.signal]));
    } catch (error) {
      const hasExpired = error instanceof ApiError && (error.needsLogin || /invalid auth token/.test(error.message));
      // Any unary call renews the token.
      if (hasExpired) await call('v3/maintenance/status');
      else if (error instanceof ApiError && !error.isDisconnected) throw error;
    } finally {
      connection.abort();
    }
    observer.connected(false);
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}
