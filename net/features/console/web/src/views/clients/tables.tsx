// The tables of the Clients view.
import type { ComponentChildren } from 'preact';
import type { Connection, Limit, Reply } from '../../api/clients';
import { leaseToHex } from '../../api/leases';
import { mayManage } from '../../api/session';
import { t } from '../../i18n';
import { formatBytes, formatCount, formatDuration, formatLatency, formatRate } from '../../i18n/format';
import { Button, Card, Table } from '../../ui/controls';
import { openDialog } from '../../ui/dialog';
import { link } from '../../ui/router';
import { visible } from '../../values/bytes';
import { LiftLimit } from './actions';
import { ClientLink, KeyRange, Name, hostOf, kindOf } from './parts';

export interface Row extends Connection {
  member: string;
  /** The interval that its usage covers. */
  seconds: number;
}

const right = (...headings: string[]) => headings.map((heading) => `>${heading}`);
const count = (text = '0') => formatCount(Number(text));
const age = (text = '0') =>
  Number(text) < 10_000 ? formatLatency(Number(text) / 1000) : formatDuration(Math.floor(Number(text) / 1000));

function ConnectionRow({ address = '', users = [], common_name, usage = {}, ...row }: Row) {
  const rate = (total = '0') => Number(total) / row.seconds;
  const host = hostOf(address);
  return (
    <tr class="connection-row">
      <td>
        <ClientLink client={{ address: host }} />
        <a class="key" href={link('clients', { address })}>
          {address.slice(host.length)}
        </a>
        <div class="muted agent" title={visible(row.user_agent ?? '')}>
          <Name text={row.user_agent ?? ''} />
        </div>
      </td>
      <td>
        {users[0] && <ClientLink client={{ user: users[0] }} />}
        {users.length > 1 && ` (+${users.length - 1})`}
        {common_name && (
          <div>
            CN=
            <ClientLink client={{ common_name }} />
          </div>
        )}
      </td>
      <td>
        <Name text={row.member} />
      </td>
      <td class="prefix">
        <KeyRange start={row.prefix} />
      </td>
      <td class="number">{row.closed ? t('Closed') : age(row.age_milliseconds)}</td>
      <td class="number">{formatRate(rate(usage.requests))}</td>
      <td class="number">{formatBytes(rate(usage.received_bytes))}/s</td>
      <td class="number">{formatBytes(rate(usage.sent_bytes))}/s</td>
      <td class="number">{formatBytes(Number(row.unsent_bytes ?? 0))}</td>
      <td class="number">{count(row.watcher_count)}</td>
      <td class="number">{count(row.lag)}</td>
    </tr>
  );
}

export function Connections({ rows }: { rows: Row[] }) {
  const numbers = right(t('Age'), t('Requests'), t('Received'), t('Sent'), t('Unread'), t('Watchers'), t('Lag'));
  return (
    <Table stacks headings={[t('Address'), t('User name'), t('Member'), t('Prefix'), ...numbers]}>
      {rows.map((row) => (
        <ConnectionRow key={`${row.member} ${row.address}`} {...row} />
      ))}
    </Table>
  );
}

function Section({
  title,
  total,
  headings,
  rows,
}: {
  title: string;
  total?: string;
  headings: string[];
  rows?: ComponentChildren[][];
}) {
  if (!rows) return null;
  return (
    <>
      <p class="more">
        <strong>{title}</strong> {t('{count} in total', { count: count(total) })}
      </p>
      <Table stacks headings={headings}>
        {rows.map((cells) => (
          <tr>
            {cells.map((cell) => (
              <td>{cell}</td>
            ))}
          </tr>
        ))}
      </Table>
    </>
  );
}

export function Details({ row }: { row: Row }) {
  const calls = row.calls?.map((call) => [
    <Name text={call.method} />,
    <KeyRange start={call.key} end={call.range_end} />,
    age(call.age_milliseconds),
    formatBytes(Number(call.unsent_bytes ?? 0)),
  ]);
  const watchers = row.watchers?.map(({ watch_id = '0', key, range_end, lag }) => [
    watch_id,
    <KeyRange start={key} end={range_end} />,
    count(lag),
  ]);
  const leases = row.leases?.map(({ lease, ttl, age_milliseconds }) => [
    <a href={link('leases', { id: leaseToHex(lease) })}>{leaseToHex(lease)}</a>,
    formatDuration(Number(ttl)),
    age(age_milliseconds),
  ]);
  return (
    <div class="card">
      <Connections rows={[row]} />
      <Section
        title={t('Requests in flight')}
        total={row.call_count}
        headings={[t('Method'), t('Keys'), t('Age'), t('Unread')]}
        rows={calls}
      />
      <Section title={t('Watchers')} total={row.watcher_count} headings={['ID', t('Keys'), t('Lag')]} rows={watchers} />
      <Section
        title={t('Leases')}
        total={row.lease_count}
        headings={['ID', t('Granted TTL'), t('Since renewal')]}
        rows={leases}
      />
    </div>
  );
}

export function Limits({ replies }: { replies: Reply<{ limits?: Limit[] }>[] }) {
  const limits = replies.flatMap(({ name, response }) => (response?.limits ?? []).map((limit) => ({ name, ...limit })));
  if (!limits.length) return null;
  const numbers = right(t('Requests'), t('Bytes per second'), t('Remaining'), t('Waiting'), t('Refused'));
  return (
    <Card title={t('Limits in force')}>
      <Table stacks headings={[t('Client'), t('Member'), ...numbers, '']}>
        {limits.map(({ name, client, requests, bytes, seconds = 0, waiting, refused }) => (
          <tr>
            <td class="grow">
              {kindOf(client)} <ClientLink client={client} />
            </td>
            <td>
              <Name text={name} />
            </td>
            <td class="number">{requests ? formatRate(Number(requests.per_second ?? 0)) : '–'}</td>
            <td class="number">{bytes ? formatBytes(Number(bytes.per_second ?? 0)) : '–'}</td>
            <td class="number">{seconds ? formatDuration(seconds) : t('Permanent')}</td>
            <td class="number">{count(waiting)}</td>
            <td class="number">{count(refused)}</td>
            <td>
              {mayManage() && (
                <Button
                  label={t('Lift limit')}
                  onClick={() => openDialog(<LiftLimit client={client} isPermanent={!seconds} />)}
                />
              )}
            </td>
          </tr>
        ))}
      </Table>
    </Card>
  );
}
