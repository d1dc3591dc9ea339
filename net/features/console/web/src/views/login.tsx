import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { logIn, loginRequired } from '../api/transport';
import { t } from '../i18n';
import { Field } from '../ui/dialog';
import { Notice } from '../ui/states';

export function Login({ onDone }: { onDone: () => void }) {
  const [name, setName] = useState('');
  const [password, setPassword] = useState('');
  const [state, setState] = useState<{ busy?: boolean; error?: string }>({});
  const submit = (event: Event) => {
    event.preventDefault();
    setState({ busy: true });
    logIn(name, password).then(onDone, ({ message }: Error) => {
      setState({ error: /invalid user ID or password/.test(message) ? t('Invalid user name or password.') : message });
    });
  };
  return (
    <form class="card login" onSubmit={submit}>
      <img src="icon.svg" alt="" width={44} height={44} />
      <h1>{t('Sign in to Reeve')}</h1>
      <p class="muted">{t('Use the name and password of a cluster user.')}</p>
      <Field label={t('User name')} autocomplete="username" autofocus required value={name} onValue={setName} />
      <Field
        label={t('Password')}
        type="password"
        autocomplete="current-password"
        required
        value={password}
        onValue={setPassword}
      />
      {state.error && <Notice tone="bad">{state.error}</Notice>}
      <button class="button primary" disabled={state.busy}>
        {t('Sign in')}
      </button>
    </form>
  );
}

/** A login above the current view, so that an expired token does not discard an unsaved edit. */
export function LoginDialog({ onDone }: { onDone: () => void }) {
  const element = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => element.current?.showModal(), []);
  return (
    <dialog ref={element} class="reentry" aria-label={t('Sign in')} onClose={() => loginRequired.set(false)}>
      <Login onDone={onDone} />
    </dialog>
  );
}
