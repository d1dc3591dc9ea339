import { useEffect, useRef, useState } from 'preact/hooks';
import { type Bytes, escapeBytes, unescapeBytes } from '../values/bytes';
import { Icon } from './icon';

const DEBOUNCE_MS = 200;

/** A search box for a key prefix. It reports a change once the user pauses or presses Enter. */
export function PrefixInput({ label, value, onValue }: { label: string; value: Bytes; onValue: (prefix: Bytes) => void }) {
  const [text, setText] = useState(escapeBytes(value));
  const timer = useRef(0);
  useEffect(() => setText((typed) => (unescapeBytes(typed) === value ? typed : escapeBytes(value))), [value]);
  useEffect(() => () => clearTimeout(timer.current), []);
  const change = (typed: string, delay: number) => {
    setText(typed);
    clearTimeout(timer.current);
    timer.current = setTimeout(() => onValue(unescapeBytes(typed)), delay);
  };
  const onKeyDown = (event: KeyboardEvent) => {
    if (event.key === 'Enter') change(text, 0);
    if (event.key === 'ArrowDown') document.querySelector<HTMLElement>('[role=tree]')?.focus();
  };
  return (
    <label class="search">
      <Icon name="search" />
      <input
        type="search"
        aria-label={label}
        placeholder={label}
        spellcheck={false}
        value={text}
        onKeyDown={onKeyDown}
        onInput={(event) => change(event.currentTarget.value, DEBOUNCE_MS)}
      />
      <kbd>/</kbd>
    </label>
  );
}
