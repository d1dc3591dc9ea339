import { useState } from 'preact/hooks';
import { explain } from '../api/errors';
import { type ApiError, logIn, loggedInUser, loginRequired } from '../api/transport';
import { t } from '../i18n';
import { Field, Modal } from '../ui/dialog';
import { Notice } from '../ui/states';

/** A member that reports a timeout is running. It could not commit the login. */
const explainLogin = (error: ApiError) =>
  /^etcdserver: (no leader|request timed out)/.test(error.message)
    ? t('This member is running, but cannot reach a quorum, which a sign-in needs. Check the other members.')
    : explain(error);

export function Login({ onDone }: { onDone: () => void }) {
  const [name, setName] = useState(loggedInUser() ?? '');
  const [password, setPassword] = useState('');
  const [state, setState] = useState<{ busy?: boolean; error?: string }>({});
  const submit = (event: Event) => {
    event.preventDefault();
    setState({ busy: true });
    logIn(name, password).then(onDone, (error: ApiError) => setState({ error: explainLogin(error) }));
  };
  return (
    <form class="card login" onSubmit={submit}>
      <img src="icon.svg" alt="" width={44} height={44} />
      <h1>{t('Sign in to Reeve')}</h1>
      <p class="muted">
        {loggedInUser() === undefined
          ? t('Use the name and password of a cluster user.')
          : t('Your session has ended. Sign in to continue.')}
      </p>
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

/** A login that covers the page, so that an expired token does not discard an unsaved edit. */
export function LoginDialog({ onDone }: { onDone: () => void }) {
  // A tab that had no login can go back to the user of its certificate, or to none.
  const leave = () => loggedInUser() === undefined && loginRequired.set(false);
  return (
    <Modal class="entrance" aria-label={t('Sign in')} onEscape={leave}>
      <Login onDone={onDone} />
    </Modal>
  );
}
