// One key: its metadata, value and history.
import type { ComponentChildren } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import { type KeyValue, getKey } from '../../api/keys';
import { getLease, leaseToHex } from '../../api/leases';
import { keyRange } from '../../api/ranges';
import { mayWrite } from '../../api/session';
import { t } from '../../i18n';
import { formatBytes, formatCount } from '../../i18n/format';
import { Breadcrumbs, Button, KeyText, PageHeader, Stat } from '../../ui/controls';
import { Countdown } from '../../ui/countdown';
import { openDialog } from '../../ui/dialog';
import { useLoad } from '../../ui/load';
import { type Params, link } from '../../ui/router';
import { Await, Empty, Notice } from '../../ui/states';
import type { Bytes } from '../../values/bytes';
import { isSecret } from '../../values/kubernetes';
import { DeleteKey } from './delete';
import { Editor, SetTtl } from './editor';
import { History } from './history';
import { prefixLink } from './prefix';
import { Undo } from './undo';
import { Value } from './value';

const POLL_MS = 2000;

/** Polls without the value, and fetches it only when the key has changed. */
async function loadKey(key: Bytes, previous?: KeyValue | null): Promise<KeyValue | null> {
  if (previous && (await getKey(key, { keys_only: true }))?.modified === previous.modified) return previous;
  return (await getKey(key)) ?? null;
}

function LeaseStat({ id }: { id: string }) {
  const { data, error } = useLoad(id, () => getLease(id), POLL_MS);
  return <a href={link('leases', { id: leaseToHex(id) })}>{data && !error ? <Countdown lease={data} /> : leaseToHex(id)}</a>;
}

function KeyBody({ kv, params, children }: { kv: KeyValue; params: Params; children: ComponentChildren }) {
  const showsHistory = params.tab === 'history';
  const tab = (name: string | undefined, label: string) => (
    <a href={link('keys', { key: kv.key, search: params.search, tab: name })} aria-current={showsHistory === Boolean(name)}>
      {label}
    </a>
  );
  return (
    <>
      <dl class="card stats">
        <Stat label={t('Size')}>{formatBytes(kv.value.length)}</Stat>
        <Stat label={t('Version')}>{formatCount(kv.version)}</Stat>
        <Stat label={t('Create revision')}>{kv.created}</Stat>
        <Stat label={t('Mod revision')}>{kv.modified}</Stat>
        <Stat label={t('Lease')}>{kv.lease ? <LeaseStat id={kv.lease} /> : <span class="muted">{t('None')}</span>}</Stat>
      </dl>
      <nav class="tabs">
        {tab(undefined, t('Value'))}
        {tab('history', t('History'))}
      </nav>
      {children}
    </>
  );
}

export function KeyDetail({ name, params }: { name: Bytes; params: Params }) {
  const loaded = useLoad<KeyValue | null>(name, (previous) => loadKey(name, previous), POLL_MS);
  const [isRevealed, setRevealed] = useState(false);
  const kv = loaded.data;
  const secret = useMemo(() => isSecret(name, kv?.value ?? ''), [kv]);
  const [shownChange, setShownChange] = useState<number>();
  const history = params.tab === 'history' && (
    <History name={name} current={kv?.modified} params={params} isRevealed={isRevealed} onShown={setShownChange} />
  );
  // Undo acts on the change that the page shows, even if another client has written the key since.
  const shown = history ? shownChange : kv?.modified;
  const undo = () => openDialog(<Undo range={keyRange(name)} given={shown ? { revisions: `${shown}` } : undefined} />);
  return (
    <>
      <Breadcrumbs path={name} href={prefixLink} />
      <PageHeader title={<KeyText bytes={name.slice(name.slice(0, -1).lastIndexOf('/') + 1)} />}>
        <Button icon="live" label={t('Follow')} href={link('live', { prefix: name })} />
        {mayWrite(keyRange(name)) && <Button icon="back" label={t('Undo')} onClick={undo} />}
        {kv && mayWrite(keyRange(name)) && (
          <>
            <Button icon="clock" label={t('Set TTL')} onClick={() => openDialog(<SetTtl kv={kv} />)} />
            <Button icon="trash" kind="danger" label={t('Delete')} onClick={() => openDialog(<DeleteKey kv={kv} />)} />
            <Button
              icon="edit"
              kind="primary"
              label={t('Edit')}
              disabled={secret && !isRevealed}
              onClick={() => openDialog(<Editor kv={kv} />)}
            />
          </>
        )}
      </PageHeader>
      {secret && (
        <Notice icon={isRevealed ? 'eye' : 'lock'} tone="accent">
          {isRevealed ? t('The data of this Secret is visible.') : t('The data of this Secret is masked.')}
          <Button label={isRevealed ? t('Mask') : t('Reveal')} onClick={() => setRevealed(!isRevealed)} />
        </Notice>
      )}
      <Await loaded={loaded}>
        {(found) =>
          found ? (
            <KeyBody kv={found} params={params}>
              {history || <Value kv={found} params={params} isRevealed={isRevealed} />}
            </KeyBody>
          ) : (
            history || (
              <Empty
                icon="search"
                title={t('Key not found')}
                text={t('It may have been deleted, or its lease may have expired.')}
              >
                <Button icon="clock" label={t('History')} href={link('keys', { ...params, tab: 'history' })} />
              </Empty>
            )
          )
        }
      </Await>
    </>
  );
}
