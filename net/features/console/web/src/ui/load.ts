import { useLayoutEffect, useState } from 'preact/hooks';
import { generation } from '../api/session';
import { useStore } from './store';

export interface Loaded<T> {
  data?: T;
  error?: Error;
}

/**
 * Loads data, and reloads it after each edit and every `pollMs`. `load` receives the previous data, which stays on screen during a
 * reload. Results for an earlier `identity` are never returned.
 */
export function useLoad<T>(identity: unknown, load: (previous?: T) => Promise<T>, pollMs?: number): Loaded<T> {
  const [state, setState] = useState<Loaded<T> & { identity?: unknown }>({});
  const current = state.identity === identity ? state : {};
  useLayoutEffect(() => {
    let [data, isActive, timer] = [current.data, true, 0];
    const run = async () => {
      let error: Error | undefined;
      try {
        if (data === undefined || !document.hidden) data = await load(data);
      } catch (failure) {
        error = failure as Error;
      }
      if (!isActive) return;
      setState({ identity, data, error });
      if (pollMs) timer = setTimeout(() => void run(), pollMs);
    };
    void run();
    return () => {
      isActive = false;
      clearTimeout(timer);
    };
  }, [identity, useStore(generation)]);
  return current;
}
