// The Live view: the changes below a prefix as they happen.
import { useMemo, useRef, useState } from 'preact/hooks';
import { health } from '../api/session';
import { t } from '../i18n';
import { formatBytes, formatClock, formatCount, formatRate } from '../i18n/format';
import { Chart } from '../ui/chart';
import { Badge, Button, Card, KeyText, PageHeader, Table } from '../ui/controls';
import { PrefixInput } from '../ui/prefix-input';
import { type Params, link, navigate } from '../ui/router';
import { Empty, Failure, Notice } from '../ui/states';
import { useStore } from '../ui/store';
import { type Activity, type Change, MAX_EVENTS, isReadable, preview, useActivity } from './activity';

function EventRow({ change }: { change: Change }) {
  const { type, kv } = change.event;
  return useMemo(
    () => (
      <tr>
        <td class="muted">{change.time ? formatClock(change.time) : `≤ ${formatClock(change.arrived)}`}</td>
        <td>
          <Badge tone={type ? 'bad' : kv.version === '1' ? 'good' : 'accent'}>
            {type ? t('Deleted') : kv.version === '1' ? t('Created') : t('Updated')}
          </Badge>
        </td>
        <td>
          <a href={link('keys', { key: atob(kv.key) })}>
            <KeyText bytes={atob(kv.key)} />
          </a>
        </td>
        <td class="key muted">{preview(change)}</td>
        <td class="number">{type ? '' : formatBytes(change.size)}</td>
        <td class="number">{kv.mod_revision}</td>
      </tr>
    ),
    [change, change.time],
  );
}

export function WatchBadge({ activity }: { activity: Activity }) {
  // A member without a leader keeps the stream open, but misses the writes of the others.
  if (useStore(health).state !== 'connected' || !activity.isConnected) return <Badge tone="warn">{t('Connecting…')}</Badge>;
  return activity.missed ? <Badge tone="warn">{t('Watching, with a gap')}</Badge> : <Badge tone="good">{t('Watching')}</Badge>;
}

/** An event keeps its row. When all events are new, the rows are reused in place, because moving them is much slower. */
function useRowKeys(changes: Change[]) {
  const ids = useRef({ newest: 0, skipped: 0 }).current;
  const added = (changes[0]?.id ?? 0) - ids.newest;
  ids.newest += added;
  if (added >= MAX_EVENTS) ids.skipped += added % MAX_EVENTS;
  return (change: Change) => (change.id - ids.skipped) % MAX_EVENTS;
}

/** The watches of several ranges replay their events independently. */
const newestFirst = (a: Change, b: Change) => Number(b.event.kv.mod_revision) - Number(a.event.kv.mod_revision);

function Feed({ activity }: { activity: Activity }) {
  const [frozen, setFrozen] = useState<Change[]>();
  const changes = frozen?.filter(isReadable) ?? activity.changes;
  const rowKey = useRowKeys(changes);
  const series = [
    { name: t('Puts'), values: activity.samples.map((sample) => sample.puts) },
    { name: t('Deletes'), values: activity.samples.map((sample) => sample.deletes) },
  ];
  const actions = (
    <>
      <span class="muted total">{t('{count} in total', { count: formatCount(activity.total) })}</span>
      <WatchBadge activity={activity} />
      <Button
        icon={frozen ? 'play' : 'pause'}
        label={frozen ? t('Resume') : t('Pause')}
        onClick={() => setFrozen(frozen ? undefined : changes)}
      />
    </>
  );
  return (
    <>
      {activity.missed && (
        <Notice tone="warn">
          {t(
            'Events of revisions {first} to {last} may be missing, because they were compacted before they could be delivered. Keys shows the current values.',
            activity.missed,
          )}
        </Notice>
      )}
      <Chart title={t('Write rate')} times={activity.samples.map((sample) => sample.time)} series={series} format={formatRate} />
      <div class="events">
        <Card title={t('Last {count} events', { count: MAX_EVENTS })} actions={actions}>
          {changes.length ? (
            <Table stacks headings={[t('Time'), t('Event'), t('Key'), t('Value'), `>${t('Size')}`, `>${t('Revision')}`]}>
              {changes.toSorted(newestFirst).map((change) => (
                <EventRow key={rowKey(change)} change={change} />
              ))}
            </Table>
          ) : (
            <Empty icon="live" title={t('Waiting for changes')} text={t('Puts and deletes appear here as they happen.')} />
          )}
        </Card>
      </div>
    </>
  );
}

export function LiveView({ params: { prefix = '' } }: { params: Params }) {
  const activity = useActivity('live', prefix);
  return (
    <div class="page">
      <PageHeader title={t('Live')} subtitle={prefix ? <KeyText bytes={prefix} /> : t('All keys')}>
        <PrefixInput
          label={t('Prefix to follow')}
          value={prefix}
          onValue={(text) => navigate(link('live', { prefix: text }), true)}
        />
      </PageHeader>
      {activity.error ? <Failure error={activity.error} /> : <Feed key={prefix} activity={activity} />}
    </div>
  );
}
