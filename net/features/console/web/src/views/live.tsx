// The Live view: the changes below a prefix as they happen.
import { useMemo, useRef, useState } from 'preact/hooks';
import { t } from '../i18n';
import { formatBytes, formatClock, formatCount, formatRate } from '../i18n/format';
import { Chart } from '../ui/chart';
import { Badge, Button, Card, KeyText, PageHeader, Table } from '../ui/controls';
import { PrefixInput } from '../ui/prefix-input';
import { type Params, link, navigate } from '../ui/router';
import { Empty, Failure, Notice } from '../ui/states';
import { type Activity, type Change, MAX_EVENTS, preview, useActivity } from './activity';

function EventRow({ change }: { change: Change }) {
  const { type, kv } = change.event;
  return useMemo(
    () => (
      <tr>
        <td class="muted">{formatClock(change.time)}</td>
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
    [change],
  );
}

export function WatchBadge({ activity }: { activity: Activity }) {
  return <Badge tone={activity.isConnected ? 'good' : 'warn'}>{activity.isConnected ? t('Watching') : t('Connecting…')}</Badge>;
}

/** An event keeps its row. When all events are new, the rows are reused in place, because moving them is much slower. */
function useRowKeys(changes: Change[]) {
  const ids = useRef({ newest: 0, skipped: 0 }).current;
  const added = (changes[0]?.id ?? 0) - ids.newest;
  ids.newest += added;
  if (added >= MAX_EVENTS) ids.skipped += added % MAX_EVENTS;
  return (change: Change) => (change.id - ids.skipped) % MAX_EVENTS;
}

function Feed({ activity }: { activity: Activity }) {
  const [frozen, setFrozen] = useState<Change[]>();
  const changes = frozen ?? activity.changes;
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
      {activity.hasGap && <Notice tone="warn">{t('Some events were compacted before they could be delivered.')}</Notice>}
      <Chart title={t('Write rate')} times={activity.samples.map((sample) => sample.time)} series={series} format={formatRate} />
      <div class="events">
        <Card title={t('Last {count} events', { count: MAX_EVENTS })} actions={actions}>
          {changes.length ? (
            <Table headings={[t('Time'), t('Event'), t('Key'), t('Value'), `>${t('Size')}`, `>${t('Revision')}`]}>
              {changes.map((change) => (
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
  const activity = useActivity(prefix);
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
