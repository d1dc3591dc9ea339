// The complete list of keys that a dialog acts on.
import { useMemo, useState } from 'preact/hooks';
import { t } from '../i18n';
import { formatCount } from '../i18n/format';
import type { Bytes } from '../values/bytes';
import { keyLabel } from './controls';
import { useLoad } from './load';

/** The browser skips the layout of blocks that are out of view, so long lists stay fast. */
const BLOCK_KEYS = 200;
const LINE_HEIGHT = 20;

export function KeyList({ title, keys }: { title: string; keys: Bytes[] }) {
  const blocks = useMemo(
    () =>
      Array.from({ length: Math.ceil(keys.length / BLOCK_KEYS) }, (_, index) => {
        const block = keys.slice(index * BLOCK_KEYS, (index + 1) * BLOCK_KEYS);
        const style = { lineHeight: `${LINE_HEIGHT}px`, containIntrinsicHeight: `auto ${block.length * LINE_HEIGHT}px` };
        return <div style={style}>{block.map(keyLabel).join('\n')}</div>;
      }),
    [keys],
  );
  if (!keys.length) return null;
  return (
    <section class="card preview key-list" aria-label={title}>
      <h3>{`${title} (${formatCount(keys.length)})`}</h3>
      <div class="key">{blocks}</div>
    </section>
  );
}

/**
 * What a dialog is about to destroy. It never changes by itself. `renew` loads it again, and `review` then makes the dialog wait
 * until the user has confirmed the new list.
 */
export function usePreview<T>(load: (signal: AbortSignal) => Promise<T>) {
  const [round, setRound] = useState(0);
  const loaded = useLoad<T>(round, async (shown, signal) => shown ?? load(signal));
  const review = round ? { of: round, label: t('I have reviewed the new list') } : undefined;
  return { loaded, review, renew: () => setRound(round + 1) };
}
