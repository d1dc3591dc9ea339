// The Leases view.
import { useState } from 'preact/hooks';
import { type Lease, getLease, grantLease, leaseFromHex, leaseToHex, listLeases, revokeLease } from '../api/leases';
import { ALL_KEYS, keyRange } from '../api/ranges';
import { mayWrite, mayWriteWithin } from '../api/session';
import { t } from '../i18n';
import { formatCount, formatDuration, formatKeys } from '../i18n/format';
import { ShowMore } from '../ui/code';
import { Button, Card, KeyText, PageHeader, Stat, Table } from '../ui/controls';
import { Countdown } from '../ui/countdown';
import { Dialog, TtlField, openDialog } from '../ui/dialog';
import { Icon } from '../ui/icon';
import { KeyList, usePreview } from '../ui/key-list';
import { useLoad } from '../ui/load';
import { type Params, link, navigate } from '../ui/router';
import { Await, Empty, Notice } from '../ui/states';

const PAGE_LEASES = 25;
const PAGE_KEYS = 100;
const POLL_MS = 5000;

const leaseLink = (id: string) => link('leases', { id: leaseToHex(id) });

function GrantLease() {
  const [ttl, setTtl] = useState('60');
  return (
    <Dialog
      title={t('Grant a lease')}
      action={t('Grant')}
      onSubmit={async (signal) => navigate(leaseLink(await grantLease(Number(ttl), undefined, signal)))}
    >
      <TtlField required value={ttl} onValue={setTtl} />
    </Dialog>
  );
}

function RevokeLease({ id }: { id: string }) {
  const { loaded, review, renew } = usePreview(async () => (await getLease(id, true)).keys);
  const revoke = async (signal: AbortSignal) => {
    // A revocation cannot be conditional, so the keys are compared just before it.
    const shown = new Set(loaded.data);
    if ((await getLease(id, true)).keys.some((key) => !shown.has(key))) {
      renew();
      return false;
    }
    await revokeLease(id, signal);
    navigate(link('leases'));
  };
  return (
    <Dialog title={t('Revoke this lease?')} action={t('Revoke')} danger disabled={!loaded.data} review={review} onSubmit={revoke}>
      {review && <Notice tone="warn">{t('Keys were added after the preview. Nothing was deleted. Review the new list.')}</Notice>}
      <Await loaded={loaded}>
        {(keys) => (
          <>
            <p>
              {keys.length
                ? t('This also deletes {keys}, which Undo cannot restore.', { keys: formatKeys(keys.length) })
                : t('No keys are attached to it.')}
            </p>
            <KeyList title={t('These keys will be deleted')} keys={keys} />
          </>
        )}
      </Await>
    </Dialog>
  );
}

function LeaseBody({ lease }: { lease: Lease }) {
  const [limit, setLimit] = useState(PAGE_KEYS);
  if (lease.expires === undefined)
    return <Empty icon="clock" title={t('Lease not found')} text={t('It has expired or has been revoked.')} />;
  return (
    <>
      <dl class="card stats">
        <Stat label={t('Remaining')}>
          <Countdown lease={lease} />
        </Stat>
        <Stat label={t('Granted TTL')}>{formatDuration(lease.granted)}</Stat>
        <Stat label={t('Keys')}>{formatCount(lease.keys.length)}</Stat>
      </dl>
      <Card title={t('Attached keys')}>
        {!lease.keys.length && <Empty icon="key" title={t('No keys')} />}
        <div class="list">
          {lease.keys.slice(0, limit).map((key) => (
            <a class="entry" href={link('keys', { key })}>
              <Icon name="file" />
              <KeyText bytes={key} />
            </a>
          ))}
        </div>
        {lease.keys.length > limit && <ShowMore onClick={() => setLimit(limit * 2)} />}
      </Card>
    </>
  );
}

function LeaseDetail({ id }: { id: string }) {
  const loaded = useLoad(id, () => getLease(id, true), POLL_MS);
  const lease = loaded.data;
  return (
    <div class="page">
      <nav class="crumbs">
        <a href={link('leases')}>{t('Leases')}</a>
      </nav>
      <PageHeader title={<KeyText bytes={leaseToHex(id)} />}>
        {mayWriteWithin(ALL_KEYS) && lease?.expires !== undefined && lease.keys.map(keyRange).every(mayWrite) && (
          <Button icon="trash" kind="danger" label={t('Revoke')} onClick={() => openDialog(<RevokeLease id={id} />)} />
        )}
      </PageHeader>
      <Await loaded={loaded}>{(data) => <LeaseBody lease={data} />}</Await>
    </div>
  );
}

async function loadPage(wanted: number) {
  const ids = await listLeases();
  const pages = Math.ceil(ids.length / PAGE_LEASES);
  const page = Math.max(1, Math.min(wanted, pages));
  const shown = ids.slice((page - 1) * PAGE_LEASES, page * PAGE_LEASES);
  return { total: ids.length, page, pages, leases: await Promise.all(shown.map((id) => getLease(id))) };
}

function LeaseTable({ page, pages, leases }: Awaited<ReturnType<typeof loadPage>>) {
  if (!leases.length) return <Empty icon="clock" title={t('No leases')} text={t('A lease deletes its keys when it expires.')} />;
  const go = (target: number) => () => navigate(link('leases', { page: `${target}` }));
  return (
    <div class="card">
      <Table stacks headings={['ID', t('Granted TTL'), t('Remaining')]}>
        {leases.map((lease) => (
          <tr key={lease.id}>
            <td>
              <a class="entry" href={leaseLink(lease.id)}>
                <Icon name="clock" />
                <KeyText bytes={leaseToHex(lease.id)} />
              </a>
            </td>
            <td>{formatDuration(lease.granted)}</td>
            <td>
              <Countdown lease={lease} />
            </td>
          </tr>
        ))}
      </Table>
      {pages > 1 && (
        <div class="more">
          <Button icon="back" iconOnly label={t('Previous page')} disabled={page === 1} onClick={go(page - 1)} />
          {page} / {pages}
          <Button icon="chevron" iconOnly label={t('Next page')} disabled={page === pages} onClick={go(page + 1)} />
        </div>
      )}
    </div>
  );
}

function LeaseList({ page }: { page: number }) {
  const loaded = useLoad(page, () => loadPage(page), POLL_MS);
  return (
    <div class="page">
      <PageHeader title={t('Leases')} subtitle={loaded.data && t('{count} in total', { count: formatCount(loaded.data.total) })}>
        {mayWriteWithin(ALL_KEYS) && (
          <Button icon="plus" kind="primary" label={t('Grant a lease')} onClick={() => openDialog(<GrantLease />)} />
        )}
      </PageHeader>
      <Await loaded={loaded}>{(data) => <LeaseTable {...data} />}</Await>
    </div>
  );
}

export function LeasesView({ params }: { params: Params }) {
  const id = leaseFromHex(params.id ?? '');
  return id ? <LeaseDetail id={id} /> : <LeaseList page={Math.floor(Number(params.page)) || 1} />;
}
