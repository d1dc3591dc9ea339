// The frame around the views: navigation, connection state and keyboard shortcuts.
import type { ComponentType } from 'preact';
import { useEffect, useLayoutEffect } from 'preact/hooks';
import { health, refresh, session } from './api/session';
import { loggedInUser, loginRequired, signOut } from './api/transport';
import { type Text, language, t, toggleLanguage } from './i18n';
import { Badge, Button } from './ui/controls';
import { Dialog, Overlays, openDialog } from './ui/dialog';
import { Icon, type IconName } from './ui/icon';
import { type Params, link, navigate, route } from './ui/router';
import { Empty, Notice } from './ui/states';
import { useStore } from './ui/store';
import { toggleTheme } from './ui/theme';
import { visible } from './values/bytes';
import { RolesView } from './views/access/roles';
import { UsersView } from './views/access/users';
import { ClientsView } from './views/clients';
import { ClusterView } from './views/cluster';
import { KeysView } from './views/keys';
import { LeasesView } from './views/leases';
import { LiveView } from './views/live';
import { UsageView } from './views/usage';

const VIEWS: { name: string; title: Text; icon: IconName; View: ComponentType<{ params: Params }> }[] = [
  { name: 'keys', title: 'Keys', icon: 'key', View: KeysView },
  { name: 'live', title: 'Live', icon: 'live', View: LiveView },
  { name: 'cluster', title: 'Cluster', icon: 'cluster', View: ClusterView },
  { name: 'usage', title: 'Usage', icon: 'usage', View: UsageView },
  { name: 'leases', title: 'Leases', icon: 'clock', View: LeasesView },
  { name: 'users', title: 'Users', icon: 'user', View: UsersView },
  { name: 'roles', title: 'Roles', icon: 'shield', View: RolesView },
  { name: 'clients', title: 'Clients', icon: 'eye', View: ClientsView },
];

function Shortcuts() {
  const shortcuts: [string[], string][] = [
    [['1', '…', `${VIEWS.length}`], t('Switch views')],
    [['/'], t('Search')],
    [['↑', '↓', '←', '→'], t('Move in the tree')],
    [['Enter'], t('Open the key or folder')],
    [['r'], t('Refresh')],
    [['Ctrl', 'Enter'], t('Submit a dialog')],
    [['Esc'], t('Close a dialog')],
    [['?'], t('Keyboard shortcuts')],
  ];
  return (
    <Dialog title={t('Keyboard shortcuts')}>
      <dl class="shortcuts">
        {shortcuts.map(([keys, text]) => [<dt>{text}</dt>, <dd>{keys.map((key) => (key === '…' ? key : <kbd>{key}</kbd>))}</dd>])}
      </dl>
    </Dialog>
  );
}

function onKeyDown(event: KeyboardEvent) {
  const isTyping = event.target instanceof Element && event.target.closest('input, textarea, select');
  if (isTyping || document.querySelector('dialog') || event.ctrlKey || event.metaKey || event.altKey) return;
  const view = VIEWS[Number(event.key) - 1];
  if (view) navigate(link(view.name));
  else if (event.key === '/') document.querySelector<HTMLElement>('[type=search]')?.focus();
  else if (event.key === 'r') refresh();
  else if (event.key === '?') openDialog(<Shortcuts />);
  else return;
  event.preventDefault();
}

export function Preferences() {
  return (
    <>
      <Button icon="theme" iconOnly kind="quiet" label={t('Switch theme')} onClick={toggleTheme} />
      <Button icon="language" kind="quiet" label={language.value === 'en' ? '中文' : 'English'} onClick={toggleLanguage} />
    </>
  );
}

function Connection() {
  const { state } = useStore(health);
  const { editable } = session.value;
  const label = { connected: t('Connected'), leaderless: t('No leader'), disconnected: t('Disconnected') }[state];
  return (
    <div class="connection">
      <span class={`dot ${{ connected: 'good', leaderless: 'warn', disconnected: 'bad' }[state]}`} />
      {label}
      <span title={editable ? undefined : t('To edit, start reeve with --console=write or run reevectl console --write.')}>
        <Badge tone={editable ? 'accent' : undefined}>{editable ? t('Editing') : t('Read-only')}</Badge>
      </span>
    </div>
  );
}

function Account() {
  const { user } = session.value;
  if (user === undefined) return null;
  return (
    <div class="account">
      <Icon name="user" />
      <span class="key">{visible(user)}</span>
      {loggedInUser() === undefined ? (
        <Button
          icon="logout"
          iconOnly
          kind="quiet"
          label={t('Sign in as another user')}
          onClick={() => loginRequired.set(true)}
        />
      ) : (
        <Button icon="logout" iconOnly kind="quiet" label={t('Sign out')} onClick={signOut} />
      )}
    </div>
  );
}

function Banner() {
  const { state } = useStore(health);
  if (state === 'connected') return null;
  return state === 'disconnected' ? (
    <Notice tone="bad" icon="offline">
      {t('Connection lost. The data shown may be stale. Reconnecting…')}
    </Notice>
  ) : (
    <Notice tone="warn">{t('This member has no leader. Reads may be stale, and writes will fail.')}</Notice>
  );
}

export function Shell() {
  const { view, params } = useStore(route);
  const current = VIEWS.find(({ name }) => name === view);
  // A user who has lost access must not keep the data on the screen. An open dialog keeps its draft.
  const isLocked = useStore(loginRequired);
  useStore(session);
  useLayoutEffect(() => {
    addEventListener('keydown', onKeyDown);
    return () => removeEventListener('keydown', onKeyDown);
  }, []);
  useEffect(() => {
    document.title = current ? `${t(current.title)} · Reeve` : 'Reeve';
  });
  return (
    <div class="shell">
      <header class="sidebar">
        <a class="brand" href={link('keys')}>
          <img src="icon.svg" alt="" width={26} height={26} />
          Reeve <small>{session.value.version}</small>
        </a>
        <nav aria-label={t('Views')}>
          {VIEWS.filter(({ name }) => name !== 'clients' || session.value.isAdmin).map(({ name, title, icon }) => (
            <a href={link(name)} aria-current={name === view}>
              <Icon name={icon} />
              {t(title)}
            </a>
          ))}
        </nav>
        <footer>
          <Account />
          <Connection />
          <div class="preferences">
            <Preferences />
            <Button
              icon="keyboard"
              iconOnly
              kind="quiet"
              label={t('Keyboard shortcuts')}
              onClick={() => openDialog(<Shortcuts />)}
            />
          </div>
        </footer>
      </header>
      <main key={language.value}>
        <Banner />
        {!isLocked && (current ? <current.View params={params} /> : <Empty icon="search" title={t('Page not found')} />)}
      </main>
      <Overlays />
    </div>
  );
}
