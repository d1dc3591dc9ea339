import { useLayoutEffect, useState } from 'preact/hooks';
import { generation } from '../api/session';
import { Code, hasCode } from '../api/transport';
import { useStore } from './store';

export interface Loaded<T> {
  data?: T;
  error?: Error;
}

/**
 * Loads data, and reloads it after each edit and every `pollMs`. `load` receives the previous data, which stays on screen during a
 * reload. Results for an earlier `identity` are never returned.
 */
export function useLoad<T>(
  identity: unknown,
  load: (previous: T | undefined, signal: AbortSignal) => Promise<T>,
  pollMs?: number,
): Loaded<T> {
  const [state, setState] = useState<Loaded<T> & { identity?: unknown }>({});
  const current: Loaded<T> = state.identity === identity ? state : {};
  useLayoutEffect(() => {
    const stop = new AbortController();
    let [data, timer] = [current.data, 0];
    const run = async () => {
      let error: Error | undefined;
      try {
        if (data === undefined || !document.hidden) data = await load(data, stop.signal);
      } catch (failure) {
        error = failure as Error;
        if (hasCode(error, Code.Denied)) data = undefined;
      }
      if (stop.signal.aborted) return;
      setState({ identity, data, error });
      if (pollMs) timer = setTimeout(() => void run(), pollMs);
    };
    void run();
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, [identity, useStore(generation)]);
  return current;
}
