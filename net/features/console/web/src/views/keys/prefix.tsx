// The overview of a prefix.
import { useState } from 'preact/hooks';
import { type Listing, listChildren } from '../../api/keys';
import { ALL_KEYS, prefixRange } from '../../api/ranges';
import { mayWrite, mayWriteWithin, session } from '../../api/session';
import { Code, hasCode } from '../../api/transport';
import { t } from '../../i18n';
import { formatCount, formatKeys } from '../../i18n/format';
import { Breadcrumbs, Button, Card, KeyText, Meter, PageHeader, Table } from '../../ui/controls';
import { openDialog } from '../../ui/dialog';
import { Icon } from '../../ui/icon';
import { useLoad } from '../../ui/load';
import { type Params, link } from '../../ui/router';
import { Await, Empty } from '../../ui/states';
import type { Bytes } from '../../values/bytes';
import { Export, Import } from './bulk';
import { RecentChanges } from './changes';
import { DeletePrefix } from './delete';
import { Editor } from './editor';
import { NameSearch } from './search';
import { Undo } from './undo';

const SHOWN_ENTRIES = 25;

export const prefixLink = (prefix: Bytes) => link('keys', { prefix });

function Contents({ prefix, listing }: { prefix: Bytes; listing: Listing }) {
  if (!listing.entries.length) {
    return (
      <Empty
        icon="key"
        title={prefix ? t('No keys with this prefix') : t('The store is empty')}
        text={prefix ? undefined : t('Write a key with any etcd client, then refresh.')}
      >
        {mayWriteWithin(prefixRange(prefix)) && (
          <Button icon="plus" kind="primary" label={t('Create a key')} onClick={() => openDialog(<Editor folder={prefix} />)} />
        )}
        {!prefix && !session.value.editable && <code>reevectl put greeting hello</code>}
      </Empty>
    );
  }
  const hasFolders = listing.entries.some((entry) => entry.count);
  return (
    <Card title={t('Contents')}>
      <Table headings={[t('Name'), ...(hasFolders ? [t('Share'), `>${t('Keys')}`] : [])]}>
        {listing.entries.map(({ key, count }) => (
          <tr>
            <td class="grow">
              <a class="entry" href={count === undefined ? link('keys', { key }) : prefixLink(key)}>
                <Icon name={count === undefined ? 'file' : 'folder'} />
                <KeyText bytes={key.slice(prefix.lastIndexOf('/') + 1) || key} />
              </a>
            </td>
            {hasFolders && <td>{count !== undefined && <Meter fraction={count / listing.total} />}</td>}
            {hasFolders && <td class="number">{count !== undefined && formatCount(count)}</td>}
          </tr>
        ))}
      </Table>
      {listing.next !== undefined && (
        <p class="more">{t('Showing the first {count}. The tree lists the rest.', { count: SHOWN_ENTRIES })}</p>
      )}
    </Card>
  );
}

export function PrefixDetail({ prefix, params }: { prefix: Bytes; params: Params }) {
  const loaded = useLoad(prefix, () => listChildren(prefix, SHOWN_ENTRIES));
  const total = loaded.data?.total;
  const hasNoMatch = total === 0 || hasCode(loaded.error, Code.Denied);
  const showsChanges = params.tab === 'changes';
  const isSearch = prefix === params.search;
  const [revisions, setRevisions] = useState<string>();
  const undo = () =>
    openDialog(<Undo range={prefixRange(prefix)} given={showsChanges && revisions ? { revisions } : undefined} />);
  const tab = (name: string | undefined, label: string) => (
    <a href={link('keys', { ...params, tab: name })} aria-current={showsChanges === Boolean(name)}>
      {label}
    </a>
  );
  return (
    <>
      {prefix && <Breadcrumbs path={prefix} href={prefixLink} />}
      <PageHeader
        title={prefix ? <KeyText bytes={prefix} /> : t('All keys')}
        subtitle={total === undefined ? '\u00a0' : formatKeys(total)}
      >
        <Button icon="live" label={t('Follow')} href={link('live', { prefix })} />
        <Button icon="usage" label={t('Usage')} href={link('usage', { prefix })} />
        <Button
          icon="download"
          label={t('Export')}
          disabled={!total}
          onClick={() => openDialog(<Export prefix={prefix} total={total ?? 0} />)}
        />
        {mayWriteWithin(ALL_KEYS) && <Button icon="upload" label={t('Import')} onClick={() => openDialog(<Import />)} />}
        {mayWrite(prefixRange(prefix)) && <Button icon="back" label={t('Undo')} onClick={undo} />}
        {prefix && mayWrite(prefixRange(prefix)) && (
          <Button
            icon="trash"
            kind="danger"
            label={t('Delete')}
            disabled={!total}
            onClick={() => openDialog(<DeletePrefix prefix={prefix} />)}
          />
        )}
      </PageHeader>
      <nav class="tabs">
        {tab(undefined, t('Contents'))}
        {tab('changes', t('Recent changes'))}
      </nav>
      {showsChanges ? (
        <RecentChanges key={prefix} prefix={prefix} onShown={setRevisions} />
      ) : (
        <>
          {!(isSearch && hasNoMatch) && (
            <Await loaded={loaded}>{(listing) => <Contents prefix={prefix} listing={listing} />}</Await>
          )}
          {isSearch && (loaded.data ?? hasNoMatch) && <NameSearch key={prefix} text={prefix} isPrefix={!hasNoMatch} />}
        </>
      )}
    </>
  );
}
