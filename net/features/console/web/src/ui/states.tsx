// The empty, loading, denied, disconnected and failed states.
import type { ComponentChildren } from 'preact';
import { explain } from '../api/errors';
import { health, refresh } from '../api/session';
import { ApiError, Code, hasCode } from '../api/transport';
import { t } from '../i18n';
import { Button, type Tone } from './controls';
import { Icon, type IconName } from './icon';
import type { Loaded } from './load';
import { useStore } from './store';

export function Empty({
  icon,
  title,
  text,
  children,
}: {
  icon: IconName;
  title: string;
  text?: string;
  children?: ComponentChildren;
}) {
  return (
    <div class="empty">
      <span class="empty-icon">
        <Icon name={icon} />
      </span>
      <h3>{title}</h3>
      {text && <p>{text}</p>}
      {children}
    </div>
  );
}

export function Loading() {
  return (
    <div class="skeleton" role="status" aria-label={t('Loading…')}>
      <span />
      <span />
      <span />
    </div>
  );
}

export function Failure({ error }: { error: Error }) {
  if (hasCode(error, Code.Denied)) {
    return (
      <Empty
        icon="lock"
        title={t('Permission denied')}
        text={t('Your roles do not allow this. Ask an administrator for access.')}
      />
    );
  }
  const isDisconnected = error instanceof ApiError && error.isDisconnected;
  return (
    <Empty
      icon={isDisconnected ? 'offline' : 'warning'}
      title={isDisconnected ? t('Cluster unavailable') : t('Request failed')}
      text={explain(error)}
    >
      <Button icon="refresh" label={t('Retry')} onClick={refresh} />
    </Empty>
  );
}

/** Renders loaded data. During an outage the last data stays on screen, and this or the page's banner says that it is stale. */
export function Await<T>({ loaded: { data, error }, children }: { loaded: Loaded<T>; children: (data: T) => ComponentChildren }) {
  const isStale = data !== undefined && error instanceof ApiError && error.isDisconnected;
  const hasBanner = useStore(health).state !== 'connected';
  if (error && !isStale) return <Failure error={error} />;
  if (data === undefined) return <Loading />;
  return (
    <>
      {isStale && !hasBanner && <Notice tone="warn">{t('This may be stale, because the cluster did not respond.')}</Notice>}
      {children(data)}
    </>
  );
}

export function Notice({ tone, icon, children }: { tone?: Tone; icon?: IconName; children: ComponentChildren }) {
  const isUrgent = tone === 'bad' || tone === 'warn';
  return (
    <div class={`notice ${tone ?? ''}`} role={isUrgent ? 'alert' : 'status'}>
      <Icon name={icon ?? (isUrgent ? 'warning' : 'info')} />
      <div>{children}</div>
    </div>
  );
}
