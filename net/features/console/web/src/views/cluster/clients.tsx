// The busiest client connections of each member.
import { type Reply, type Usage, callMembers } from '../../api/clients';
import { Code, hasCode } from '../../api/transport';
import { t } from '../../i18n';
import { formatBytes, formatLatency, formatRate } from '../../i18n/format';
import { Button, Card, Table } from '../../ui/controls';
import { useLoad } from '../../ui/load';
import { link } from '../../ui/router';
import { Await, Empty } from '../../ui/states';
import { visible } from '../../values/bytes';
import type { Report } from './report';

const SAMPLE_MS = 1000;
const PAUSE_MS = 1000;
const SHOWN_CLIENTS = 10;

interface Sample {
  microseconds: string;
  clients?: { user?: string; address?: string; usage?: Usage }[];
  others?: Usage;
}

const sample = () => callMembers<Sample>('sample', { milliseconds: SAMPLE_MS, limit: SHOWN_CLIENTS });

function Rates({ usage = {}, microseconds }: { usage?: Usage; microseconds: string }) {
  const rate = (total = '0') => (Number(total) * 1e6) / Number(microseconds);
  const writes = Number(usage.writes ?? 0);
  return (
    <>
      <td class="number">{formatRate(rate(usage.requests))}</td>
      <td class="number">{formatRate(rate(usage.writes))}</td>
      <td class="number">{formatBytes(rate(usage.received_bytes))}/s</td>
      <td class="number">{formatBytes(rate(usage.sent_bytes))}/s</td>
      <td class="number">{writes ? formatLatency(Number(usage.queue_microseconds ?? 0) / writes / 1e6) : '–'}</td>
    </>
  );
}

function ClientTable({ microseconds, clients = [], others = {} }: Sample) {
  if (!clients.length) return <Empty icon="live" title={t('No activity')} />;
  const numbers = [t('Requests'), t('Writes'), t('Received'), t('Sent'), t('Queueing time')];
  return (
    <Table headings={[t('User name'), t('Address'), ...numbers.map((heading) => `>${heading}`)]}>
      {clients.map(({ user, address = '', usage }) => (
        <tr>
          <td class="key">{user ? visible(user) : '–'}</td>
          <td class="key grow">{visible(address)}</td>
          <Rates usage={usage} microseconds={microseconds} />
        </tr>
      ))}
      {Object.keys(others).length > 0 && (
        <tr>
          <td class="muted" colSpan={2}>
            {t('Other clients')}
          </td>
          <Rates usage={others} microseconds={microseconds} />
        </tr>
      )}
    </Table>
  );
}

function MemberClients({ name, response, error = '' }: Reply<Sample>) {
  return (
    <>
      <p class="more">
        <strong>{visible(name)}</strong> {visible(error)}
      </p>
      {response && <ClientTable {...response} />}
    </>
  );
}

export function MemberLinks({ label, members }: { label: string } & Pick<Report, 'members'>) {
  const linked = members.filter(({ endpoint }) => /^https?:\/\//.test(endpoint));
  if (linked.length < 2) return null;
  return (
    <p class="more">
      {label}
      {linked.map(({ name, endpoint }) => (
        <>
          {' '}
          <a href={`${endpoint}/console/#/cluster`} rel="noreferrer">
            {visible(name)}
          </a>
        </>
      ))}
    </p>
  );
}

export function Clients() {
  const loaded = useLoad('clients', sample, PAUSE_MS);
  // etcd has no such method, and only administrators may call it.
  if (hasCode(loaded.error, Code.Unimplemented) || hasCode(loaded.error, Code.Denied)) return null;
  return (
    <Card title={t('Clients of all members')} actions={<Button label={t('Details')} href={link('clients')} />}>
      <Await loaded={loaded}>{(members) => members.map((member) => <MemberClients {...member} />)}</Await>
    </Card>
  );
}
