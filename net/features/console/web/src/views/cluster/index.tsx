// The Cluster view.
import { health } from '../../api/session';
import { ApiError } from '../../api/transport';
import { t } from '../../i18n';
import { formatBytes, formatCount, formatDate, formatLatency, formatRate } from '../../i18n/format';
import { Chart } from '../../ui/chart';
import { Badge, Card, Meter, PageHeader, Stat, Table } from '../../ui/controls';
import { Icon } from '../../ui/icon';
import { useLoad } from '../../ui/load';
import { Await, Empty, Notice } from '../../ui/states';
import { useStore } from '../../ui/store';
import { visible } from '../../values/bytes';
import { Clients, MemberLinks } from './clients';
import { Findings } from './findings';
import { type Member, type Report, type Sample, type Timeline, extendTimeline } from './report';
import { Settings, Space } from './space';

const POLL_MS = 2000;
const DAY_SECONDS = 86_400;

const nameOf = (member: Member) => visible(member.name) || t('(not started)');

function RoleBadge({ member }: { member: Member }) {
  if (!member.up) return <Badge tone="bad">{t('Unreachable')}</Badge>;
  if (member.learner) return <Badge tone="warn">{t('Learner')}</Badge>;
  if (!member.status) return <Badge>{t('Voter')}</Badge>;
  return member.status.leader ? <Badge tone="accent">{t('Leader')}</Badge> : <Badge>{t('Follower')}</Badge>;
}

function Quota({ size, quota, pressure }: { size: number; quota: number; pressure: number }) {
  if (quota <= 0) return <>{formatBytes(size)}</>;
  const fraction = size / quota;
  return (
    <span class="gauge">
      <Meter fraction={fraction} tone={pressure >= 95 ? 'bad' : pressure >= 80 ? 'warn' : undefined} />
      {formatBytes(size)} / {formatBytes(quota)}
    </span>
  );
}

function Members({ members }: Report) {
  return (
    <Card title={t('Members')}>
      <Table stacks headings={[t('Name'), t('State'), t('Client URL'), t('Version'), `>${t('Lag')}`, t('Size and quota')]}>
        {members.map((member) => {
          const { status } = member;
          return (
            <tr>
              <td class="wrap">
                <span class={`dot ${member.up ? 'good' : 'bad'}`} /> <b>{nameOf(member)}</b>{' '}
                <span class="key muted">{member.id}</span>
              </td>
              <td>
                <RoleBadge member={member} />
              </td>
              <td class="key wrap">{visible(member.endpoint)}</td>
              <td class="wrap">
                {status
                  ? status.reeveVersion
                    ? `Reeve ${status.reeveVersion} · API ${status.version}`
                    : `etcd ${status.version}`
                  : '–'}
              </td>
              <td class="number">{typeof status?.lag === 'number' ? formatCount(status.lag) : '–'}</td>
              <td>{status ? <Quota {...status} /> : '–'}</td>
            </tr>
          );
        })}
      </Table>
    </Card>
  );
}

function Summary({ members, alarms }: Report) {
  const leader = members.find((member) => member.status?.leader);
  const status = leader?.status ?? members.find((member) => member.status)?.status;
  return (
    <dl class="card stats large">
      <Stat label={t('Members up')}>{`${members.filter((member) => member.up).length} / ${members.length}`}</Stat>
      <Stat label={t('Leader')}>{leader ? nameOf(leader) : '–'}</Stat>
      <Stat label={t('Keys')}>{typeof status?.keys === 'number' ? formatCount(status.keys) : '–'}</Stat>
      <Stat label={t('Revision')}>{status?.revision ?? '–'}</Stat>
      <Stat label={t('Raft term')}>{status?.term ?? '–'}</Stat>
      <Stat label={t('Alarms')}>{alarms.length}</Stat>
    </dl>
  );
}

function Charts({ samples }: { samples: Sample[] }) {
  const times = samples.map((sample) => sample.time);
  const latencies = (name: 'latency' | 'fsync') => [
    { name: 'p99', values: samples.map((sample) => sample[name]?.p99) },
    { name: t('Mean'), values: samples.map((sample) => sample[name]?.mean) },
  ];
  const rates = [
    { name: t('Reads'), values: samples.map((sample) => sample.reads) },
    { name: t('Writes'), values: samples.map((sample) => sample.writes) },
  ];
  const shared = { times, idleText: t('No activity') };
  return (
    <div class="columns thirds">
      <Chart title={t('Request rate')} series={rates} format={formatRate} {...shared} />
      <Chart title={t('Request latency')} series={latencies('latency')} format={formatLatency} {...shared} />
      <Chart title={t('WAL fsync')} series={latencies('fsync')} format={formatLatency} {...shared} />
    </div>
  );
}

function Certificates({ members }: Report) {
  const rows = members.flatMap((member) => member.certificates.map((certificate) => ({ member, ...certificate })));
  return (
    <Card title={t('Certificates')}>
      {rows.length ? (
        <Table headings={[t('Member'), t('Subject'), t('Expires'), '']}>
          {rows
            .sort((a, b) => a.expires - b.expires)
            .map(({ member, subject, expires }) => {
              const days = Math.floor((expires - Date.now() / 1000) / DAY_SECONDS);
              return (
                <tr>
                  <td>{nameOf(member)}</td>
                  <td class="key grow">{visible(subject)}</td>
                  <td>{formatDate(expires * 1000)}</td>
                  <td class="number">
                    <Badge tone={days < 7 ? 'bad' : days < 30 ? 'warn' : 'good'}>
                      {days < 0 ? t('Expired') : t('{days} days', { days: formatCount(days) })}
                    </Badge>
                  </td>
                </tr>
              );
            })}
        </Table>
      ) : (
        <ul class="findings">
          <li>
            <Icon name="info" />
            <div>
              <b>{t('No certificates')}</b>
              <p>{t('No reachable member reports a TLS certificate.')}</p>
            </div>
          </li>
        </ul>
      )}
    </Card>
  );
}

function Alarms({ alarms, members }: Report) {
  return alarms.map((alarm) => {
    const member = members.find(({ id }) => id === alarm.member);
    return (
      <Notice tone="bad">
        {t('{type} alarm on {member}', { type: alarm.type, member: member ? nameOf(member) : t('the cluster') })}
      </Notice>
    );
  });
}

function Verdict({ findings }: Report) {
  const worst = findings[0]?.severity;
  if (worst === 'problem') return <Badge tone="bad">{t('Needs attention')}</Badge>;
  return worst === 'warning' ? <Badge tone="warn">{t('Warnings')}</Badge> : <Badge tone="good">{t('Healthy')}</Badge>;
}

function Unknown({ members }: Pick<Report, 'members'>) {
  return (
    <div class="page">
      <PageHeader title={[t('Cluster'), <Badge tone="bad">{t('Unknown')}</Badge>]} />
      <div class="card">
        <Empty
          icon="offline"
          title={t('The state of the cluster is unknown')}
          text={t('The member that serves this page does not respond. Check that it is running, or run reevectl doctor.')}
        />
        <MemberLinks label={t('Each member has its own console:')} members={members} />
      </div>
    </div>
  );
}

export function ClusterView() {
  const loaded = useLoad<Timeline>('cluster', extendTimeline, POLL_MS);
  // An old report would call a cluster healthy whose member has just died.
  const isLost = useStore(health).state === 'disconnected' || (loaded.error instanceof ApiError && loaded.error.isDisconnected);
  if (isLost) return <Unknown members={loaded.data?.report.members ?? []} />;
  return (
    <div class="page">
      <PageHeader title={[t('Cluster'), loaded.data && !loaded.error && <Verdict {...loaded.data.report} />]} />
      <Await loaded={loaded}>
        {({ report, samples }) => (
          <>
            <Alarms {...report} />
            <Summary {...report} />
            <Findings {...report} />
            <Charts samples={samples} />
            <Members {...report} />
            <Space {...report} />
            <Settings {...report} />
            <Clients />
            <Certificates {...report} />
          </>
        )}
      </Await>
    </div>
  );
}
