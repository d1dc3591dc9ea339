import { render } from 'preact';
import { useEffect, useLayoutEffect, useState } from 'preact/hooks';
import { generation, keepCheckingHealth, openSession, refresh, session } from './api/session';
import { Code, hasCode, loggedInUser, loginRequired, redeemLink, signOuts } from './api/transport';
import { language, t } from './i18n';
import { Preferences, Shell } from './shell';
import './styles/index.css';
import { closeOverlays } from './ui/dialog';
import { Empty, Failure, Loading } from './ui/states';
import { useStore } from './ui/store';
import { applyTheme } from './ui/theme';
import { forgetActivity } from './views/activity';
import { Login, LoginDialog } from './views/login';

function App() {
  const [state, setState] = useState<'loading' | 'anonymous' | 'ready' | Error>('loading');
  const needsLogin = useStore(loginRequired);
  const start = () => {
    setState('loading');
    closeOverlays();
    forgetActivity();
    redeemLink()
      .then(openSession)
      .then((isOpen) => setState(isOpen ? 'ready' : 'anonymous'), setState);
  };
  document.documentElement.lang = useStore(language);
  useLayoutEffect(() => {
    if (state instanceof Error) start();
  }, [useStore(generation)]);
  useLayoutEffect(start, [useStore(signOuts)]);
  useEffect(() => {
    // Pasting a new link from reevectl into this tab changes only the fragment.
    addEventListener('hashchange', () => location.hash.startsWith('#token=') && start());
    void keepCheckingHealth();
  }, []);
  if (state === 'ready') {
    const resume = () => {
      if (loggedInUser() !== session.value.user) return start();
      loginRequired.set(false);
      refresh();
    };
    return [<Shell />, needsLogin && <LoginDialog onDone={resume} />];
  }
  const content = () => {
    if (state === 'anonymous') return <Login onDone={start} />;
    if (!(state instanceof Error)) return <Loading />;
    if (!hasCode(state, Code.Denied)) return <Failure error={state} />;
    return (
      <Empty
        icon="lock"
        title={t('This link is not valid')}
        text={t('The link of reevectl console works once. Run the command again for a new one.')}
      />
    );
  };
  return (
    <main class="entrance">
      {content()}
      <div class="preferences">
        <Preferences />
      </div>
    </main>
  );
}

applyTheme();
render(<App />, document.getElementById('app') ?? document.body);
