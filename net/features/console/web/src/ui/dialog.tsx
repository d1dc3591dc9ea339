// Modal dialogs, form fields and toasts.
import type { ComponentChildren, DialogHTMLAttributes, InputHTMLAttributes, VNode } from 'preact';
import { useId, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { explain } from '../api/errors';
import { refresh } from '../api/session';
import { t } from '../i18n';
import { Button } from './controls';
import { Icon } from './icon';
import { Notice } from './states';
import { Store, useStore } from './store';

const TOAST_MS = 4000;

const dialog = new Store<VNode | undefined>(undefined);
const shownToast = new Store<{ text: string; action?: ToastAction } | undefined>(undefined);
let toastTimer = 0;

export const openDialog = (content: VNode) => dialog.set(content);

interface ToastAction {
  label: string;
  run: () => void;
}

/** A toast with an action stays until the user takes it or dismisses it. */
export function toast(text: string, action?: ToastAction) {
  shownToast.set({ text, action });
  clearTimeout(toastTimer);
  if (!action) toastTimer = setTimeout(() => shownToast.set(undefined), TOAST_MS);
}

/** Removes what the previous user left on the screen. */
export function closeOverlays() {
  dialog.set(undefined);
  shownToast.set(undefined);
}

/** The second click of a double click, or a held key, was aimed at whatever was there before. */
function ignoreRepeats(event: MouseEvent | KeyboardEvent) {
  const isRepeated = event instanceof KeyboardEvent ? event.repeat && event.key !== 'Tab' : event.detail > 1;
  if (!isRepeated) return;
  event.preventDefault();
  event.stopPropagation();
}

const deliberate = { onClickCapture: ignoreRepeats, onKeyDownCapture: ignoreRepeats };

export function Overlays() {
  const shown = useStore(shownToast);
  const dismiss = () => shownToast.set(undefined);
  const take = () => {
    dismiss();
    shown?.action?.run();
  };
  return (
    <>
      {useStore(dialog)}
      <div role="status">
        {shown && (
          <div class="toast" {...deliberate}>
            <Icon name="check" />
            {shown.text}
            {shown.action && [
              <Button label={shown.action.label} onClick={take} />,
              <Button icon="close" iconOnly label={t('Close')} onClick={dismiss} />,
            ]}
          </div>
        )}
      </div>
    </>
  );
}

/** Asks the browser to confirm a reload or the closing of the tab. */
function useUnloadWarning(isNeeded: boolean) {
  useLayoutEffect(() => {
    const warn = (event: Event) => event.preventDefault();
    if (isNeeded) addEventListener('beforeunload', warn);
    return () => removeEventListener('beforeunload', warn);
  }, [isNeeded]);
}

/** A modal that only its owner closes. Browsers let a second Esc close any dialog, so it then opens again. */
export function Modal({ onEscape, ...attributes }: { onEscape: () => void } & DialogHTMLAttributes<HTMLDialogElement>) {
  const element = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const modal = element.current;
    modal?.showModal();
    // Closing it gives the focus back to the control that opened it.
    return () => modal?.close();
  }, []);
  const cancel = (event: Event) => {
    // A file input reports its closed picker with the same event.
    if (event.target !== element.current) return;
    event.preventDefault();
    onEscape();
  };
  return <dialog {...attributes} ref={element} onCancel={cancel} onClose={() => element.current?.showModal()} />;
}

interface DialogProps {
  title: string;
  action?: string;
  /** The action destroys something, so only its button starts it. */
  danger?: boolean;
  wide?: boolean;
  disabled?: boolean;
  /**
   * Set if the action has changed since the user last chose it. It then waits for a tick in a box with this label, and for
   * another one whenever `of` changes.
   */
  review?: { of: unknown; label: string };
  /** Set by an editor, which stays editable during its action: whether closing it would lose text. */
  hasDraft?: boolean;
  /** The user has already chosen the action, so it starts once, as soon as it is enabled. */
  startsItself?: boolean;
  /** Shown above the buttons, however long the content is. */
  status?: ComponentChildren;
  /** Returning false keeps the dialog open, and so does an error. `signal` aborts when the user chooses Stop. */
  onSubmit?: (signal: AbortSignal) => Promise<unknown>;
  children: ComponentChildren;
}

function useAction(onSubmit: DialogProps['onSubmit']) {
  const [state, setState] = useState<{ isBusy?: boolean; error?: string }>({});
  // A second submit can arrive before the next render.
  const running = useRef<AbortController>();
  const [own] = useState(dialog.value);
  const close = () => dialog.value === own && dialog.set(undefined);

  const start = async () => {
    if (running.current) return;
    running.current = new AbortController();
    setState({ isBusy: true });
    try {
      if ((await onSubmit?.(running.current.signal)) !== false) close();
      setState({});
    } catch (error) {
      const isStop = error === running.current.signal.reason;
      setState({ error: isStop ? t('Stopped.') : explain(error) });
    }
    running.current = undefined;
    refresh();
  };
  const stop = () => {
    running.current?.abort();
    setState({ ...state });
  };
  return { ...state, canStop: running.current?.signal.aborted === false, start, stop, close };
}

export function Dialog(props: DialogProps) {
  const { title, action, danger, wide, disabled, review, hasDraft, startsItself, status, onSubmit, children } = props;
  const form = useRef<HTMLFormElement>(null);
  const { isBusy = false, error, canStop, start, stop, close } = useAction(onSubmit);
  const [reviewed, setReviewed] = useState<unknown>();
  const [hasInput, setHasInput] = useState(false);
  const [asksToDiscard, setAsksToDiscard] = useState(false);
  const isBlocked = isBusy || disabled || asksToDiscard || (review && review.of !== reviewed);
  useUnloadWarning(isBusy || Boolean(hasDraft));

  const hasStarted = useRef(false);
  useLayoutEffect(() => {
    if (!startsItself || isBlocked || hasStarted.current) return;
    hasStarted.current = true;
    void start();
  });

  const leave = (asksFirst?: boolean) => (canStop ? stop() : asksFirst ? setAsksToDiscard(true) : close());
  const submit = (event: Event) => {
    event.preventDefault();
    if (!isBlocked && !danger) void start();
  };
  const onKeyDown = (event: KeyboardEvent) => {
    const isShortcut = event.key === 'Enter' && (event.ctrlKey || event.metaKey);
    if (isShortcut) event.preventDefault();
    if (isShortcut && !danger && !event.repeat) form.current?.requestSubmit();
  };
  const onInput = () => {
    setHasInput(true);
    setAsksToDiscard(false);
  };

  return (
    <Modal class={wide ? 'wide' : ''} aria-label={title} onEscape={() => leave(hasDraft ?? hasInput)} onKeyDown={onKeyDown}>
      <form ref={form} onSubmit={submit}>
        <h2>{title}</h2>
        <div class="dialog-body" onInput={onInput}>
          <fieldset disabled={isBusy && hasDraft === undefined}>{children}</fieldset>
        </div>
        {status}
        {error && <Notice tone="bad">{error}</Notice>}
        {asksToDiscard ? (
          <footer key="discard" {...deliberate}>
            <Button kind="danger" label={t('Discard changes')} onClick={close} />
            <span class="muted spacer">{t('What you typed has not been saved.')}</span>
            <Button kind="primary" label={t('Keep editing')} onClick={() => setAsksToDiscard(false)} />
          </footer>
        ) : (
          <footer {...deliberate}>
            {review && (
              <label class="checkbox">
                <input
                  type="checkbox"
                  checked={review.of === reviewed}
                  onChange={(event) => setReviewed(event.currentTarget.checked ? review.of : undefined)}
                />
                {review.label}
              </label>
            )}
            <span class="spacer" />
            <Button label={canStop ? t('Stop') : action ? t('Cancel') : t('Close')} onClick={() => leave(hasDraft)} />
            {action && (
              <button
                class={`button ${danger ? 'destructive' : 'primary'}`}
                type={danger ? 'button' : 'submit'}
                disabled={isBlocked}
                onClick={() => danger && form.current?.reportValidity() && void start()}
              >
                {action}
              </button>
            )}
          </footer>
        )}
      </form>
    </Modal>
  );
}

/** Asks before an action that destroys what `subject` shows. */
export function confirmDanger(
  title: string,
  action: string,
  subject: ComponentChildren,
  run: (signal: AbortSignal) => Promise<unknown>,
) {
  openDialog(
    <Dialog title={title} action={action} danger onSubmit={run}>
      <div class="subject">{subject}</div>
    </Dialog>,
  );
}

type FieldProps = { label: string; hint?: string; value: string; onValue: (value: string) => void };

export function Field({ label, hint, onValue, ...input }: FieldProps & InputHTMLAttributes<HTMLInputElement>) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <input id={id} autocomplete="off" spellcheck={false} {...input} onInput={(event) => onValue(event.currentTarget.value)} />
      {hint && <small>{hint}</small>}
    </div>
  );
}

export function Select({ label, hint, value, onValue, options }: FieldProps & { options: [value: string, text: string][] }) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <select id={id} value={value} onChange={(event) => onValue(event.currentTarget.value)}>
        {options.map(([option, text]) => (
          <option value={option}>{text}</option>
        ))}
      </select>
      {hint && <small>{hint}</small>}
    </div>
  );
}

export function TtlField(props: Omit<FieldProps, 'label'> & { required?: boolean; readOnly?: boolean }) {
  return <Field label={t('TTL in seconds')} type="number" min={1} max={9_000_000_000} {...props} />;
}
