// The Usage view: which prefixes take the space, and which take the writes.
import { useEffect, useState } from 'preact/hooks';
import { readUsage } from '../api/keys';
import type { Range } from '../api/ranges';
import { generation, readableRanges, refresh } from '../api/session';
import { t } from '../i18n';
import { formatBytes, formatCount, formatKeys, formatRate } from '../i18n/format';
import { Breadcrumbs, Button, Card, KeyText, Meter, PageHeader, Table } from '../ui/controls';
import { Icon } from '../ui/icon';
import { type Params, link, route } from '../ui/router';
import { Await, Empty, Failure, Notice } from '../ui/states';
import { useStore } from '../ui/store';
import type { Bytes } from '../values/bytes';
import { useActivity } from './activity';
import { WatchBadge } from './live';
import { Quotas } from './quotas';

const SHOWN_GROUPS = 20;

/** A scan reads every value, so it pauses after this much until the user asks for the rest. */
const AUTOMATIC_KEYS = 100_000;
const AUTOMATIC_BYTES = 64_000_000;

interface Group {
  key: Bytes;
  keys: number;
  bytes: number;
}

interface Scan {
  /** The groups with the most bytes so far, and those with the most keys. */
  groups: Group[];
  /** The last folder, which may continue on the next page. */
  open?: Group;
  keys: number;
  bytes: number;
  pending: Range[];
  remaining: number;
}

type Measure = 'bytes' | 'keys';

const usageLink = (prefix: Bytes) => link('usage', { prefix, sort: route.value.params.sort });
const ranked = (groups: Group[], measure: Measure) => groups.toSorted((a, b) => b[measure] - a[measure]);

async function scanPage(prefix: Bytes, scan: Scan): Promise<Scan> {
  const [range, ...later] = scan.pending;
  if (!range) return scan;
  const page = await readUsage(prefix, range);
  const next = { ...scan, pending: page.next ? [{ ...range, start: page.next }, ...later] : later, remaining: page.remaining };
  for (const group of page.groups) {
    next.keys += group.keys;
    next.bytes += group.bytes;
    if (!group.key) continue;
    const before = next.open?.key === group.key ? next.open : { keys: 0, bytes: 0 };
    next.open = { key: group.key, keys: before.keys + group.keys, bytes: before.bytes + group.bytes };
    const groups = [...next.groups.filter(({ key }) => key !== group.key), next.open];
    next.groups = [
      ...new Set([...ranked(groups, 'bytes').slice(0, SHOWN_GROUPS), ...ranked(groups, 'keys').slice(0, SHOWN_GROUPS)]),
    ];
  }
  return next;
}

function GroupName({ prefix, folder }: { prefix: Bytes; folder: Bytes }) {
  if (!folder)
    return (
      <span class="entry muted">
        <Icon name="file" />
        {t('Other keys')}
      </span>
    );
  return (
    <a class="entry" href={usageLink(folder)}>
      <Icon name="folder" />
      <KeyText bytes={folder.slice(prefix.lastIndexOf('/') + 1)} />
    </a>
  );
}

function SpaceTable({ prefix, scan, measure }: { prefix: Bytes; scan: Scan; measure: Measure }) {
  if (!scan.keys) return <Empty icon="usage" title={t('No keys')} />;
  // The groups below these were kept for the other measure, and larger ones between them were not.
  const largest = ranked(scan.groups, measure).slice(0, SHOWN_GROUPS);
  const rest = (field: Measure) => largest.reduce((left, group) => left - group[field], scan[field]);
  const groups = [...largest, { key: '', keys: rest('keys'), bytes: rest('bytes') }].filter((group) => group.keys);
  return (
    <Table headings={[t('Prefix'), t('Share'), `>${t('Keys')}`, `>${t('Size')}`]}>
      {groups.map(({ key, keys, bytes }) => (
        <tr>
          <td class="grow">
            <GroupName prefix={prefix} folder={key} />
          </td>
          <td>
            <Meter fraction={{ keys, bytes }[measure] / scan[measure]} />
          </td>
          <td class="number">{formatCount(keys)}</td>
          <td class="number">{formatBytes(bytes)}</td>
        </tr>
      ))}
    </Table>
  );
}

function Space({ prefix, measure }: { prefix: Bytes; measure: Measure }) {
  const [scan, setScan] = useState<Scan>();
  const [error, setError] = useState<Error>();
  const [wantsAll, setWantsAll] = useState(false);
  const isComplete = scan?.pending.length === 0;
  const isPaused = !isComplete && !wantsAll && scan !== undefined && (scan.keys > AUTOMATIC_KEYS || scan.bytes > AUTOMATIC_BYTES);
  useEffect(() => {
    if (isComplete || isPaused) return;
    scanPage(prefix, scan ?? { groups: [], keys: 0, bytes: 0, pending: readableRanges(prefix), remaining: 0 }).then(
      setScan,
      setError,
    );
  }, [scan, isPaused]);
  const summary = scan && <span class="muted">{`${formatKeys(scan.keys)} · ${formatBytes(scan.bytes)}`}</span>;
  const order = (
    <nav class="segments" aria-label={t('Sort by')}>
      <a href={link('usage', { prefix })} aria-current={measure === 'bytes'}>
        {t('By size')}
      </a>
      <a href={link('usage', { prefix, sort: 'keys' })} aria-current={measure === 'keys'}>
        {t('By keys')}
      </a>
    </nav>
  );
  return (
    <Card title={t('Space')} actions={[summary, order]}>
      {scan && !isComplete && (
        <Notice>
          {t('Partial result: {keys} not scanned yet.', { keys: formatKeys(scan.remaining) })}
          {(isPaused || wantsAll) && (
            <Button label={isPaused ? t('Scan all') : t('Pause')} onClick={() => setWantsAll(isPaused)} />
          )}
        </Notice>
      )}
      <Await loaded={{ data: scan, error }}>{(data) => <SpaceTable prefix={prefix} scan={data} measure={measure} />}</Await>
    </Card>
  );
}

function Writes({ prefix }: { prefix: Bytes }) {
  const activity = useActivity('usage', prefix);
  const seconds = Math.max(1, (Date.now() - activity.started) / 1000);
  const groups = [...activity.groups].sort((a, b) => b[1] - a[1]).slice(0, SHOWN_GROUPS);
  const content = () => {
    if (activity.error) return <Failure error={activity.error} />;
    if (!groups.length)
      return <Empty icon="live" title={t('No writes yet')} text={t('Writes are counted while this page is open.')} />;
    return (
      <Table headings={[t('Prefix'), t('Share'), `>${t('Writes')}`, `>${t('Rate')}`]}>
        {groups.map(([folder, writes]) => (
          <tr key={folder}>
            <td class="grow">
              <GroupName prefix={prefix} folder={folder} />
            </td>
            <td>
              <Meter fraction={writes / activity.total} tone="good" />
            </td>
            <td class="number">{formatCount(writes)}</td>
            <td class="number">{formatRate(writes / seconds)}</td>
          </tr>
        ))}
      </Table>
    );
  };
  return (
    <Card title={t('Writes')} actions={!activity.error && <WatchBadge activity={activity} />}>
      {content()}
    </Card>
  );
}

export function UsageView({ params: { prefix = '', sort } }: { params: Params }) {
  return (
    <div class="page">
      {prefix && <Breadcrumbs path={prefix} href={usageLink} />}
      <PageHeader
        title={t('Usage')}
        subtitle={prefix ? <KeyText bytes={prefix} /> : t('Current keys and values by prefix, without history.')}
      >
        <Button icon="refresh" label={t('Refresh')} onClick={refresh} />
        <Button icon="key" label={t('Browse keys')} href={link('keys', { prefix })} />
      </PageHeader>
      <Quotas prefix={prefix} />
      <div class="columns" key={prefix}>
        <Space key={useStore(generation)} prefix={prefix} measure={sort === 'keys' ? sort : 'bytes'} />
        <Writes prefix={prefix} />
      </div>
    </div>
  );
}
