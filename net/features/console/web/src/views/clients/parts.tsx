// How the Clients view shows names, ranges and members. Every name comes from a client, so its hidden characters are escaped.
import type { Reply, Selector } from '../../api/clients';
import { isTokenRefusal, loggedInUser, loginRequired } from '../../api/transport';
import { t } from '../../i18n';
import { Button, KeyText } from '../../ui/controls';
import { link } from '../../ui/router';
import { Notice } from '../../ui/states';
import { fromText, visible } from '../../values/bytes';

export const Name = ({ text }: { text: string }) => <KeyText bytes={fromText(text)} />;

const nameOf = ({ address, user, common_name }: Selector) => address ?? user ?? common_name ?? '';

export const kindOf = ({ address, user }: Selector) => (address ? t('Address') : user ? t('User name') : t('Certificate name'));

export const ClientName = ({ client }: { client: Selector }) => (
  <>
    {kindOf(client)} <Name text={nameOf(client)} />
  </>
);

export function ClientLink({ client }: { client: Selector }) {
  const params = Object.fromEntries(Object.keys(client).map((kind) => [kind, fromText(nameOf(client))]));
  return (
    <a href={link('clients', params)}>
      <Name text={nameOf(client)} />
    </a>
  );
}

/** The IP address without its port. The path of a Unix socket has none. */
export const hostOf = (address: string) => (address.startsWith('/') ? address : address.replace(/:\d+$/, ''));

export function KeyRange({ start = '', end }: { start?: string; end?: string }) {
  if (!start) return <>–</>;
  return (
    <>
      <KeyText bytes={atob(start)} />
      {end && [' … ', <KeyText bytes={atob(end)} />]}
    </>
  );
}

export const missedText = (replies: Reply<unknown>[]) =>
  replies
    .filter(({ error }) => error !== undefined)
    .map(({ name, error = '' }) => t('Missed {name}: {error}', { name: visible(name), error: visible(error) }));

export const Missed = ({ replies }: { replies: Reply<unknown>[] }) => (
  <>
    {missedText(replies).map((text) => (
      <Notice tone="warn">{text}</Notice>
    ))}
    {loggedInUser() !== undefined && replies.some(({ error }) => isTokenRefusal(error)) && (
      <Notice>
        {t('Your session has ended on some members.')}
        <Button label={t('Sign in again')} onClick={() => loginRequired.set(true)} />
      </Notice>
    )}
  </>
);
