// The Clients view: the connections of all members, or those of one client with their details.
import { type List, type Selector, callMembers, listLimits } from '../../api/clients';
import { leaseFromHex } from '../../api/leases';
import { mayManage } from '../../api/session';
import { t } from '../../i18n';
import { formatCount } from '../../i18n/format';
import { Button, PageHeader } from '../../ui/controls';
import { Field, Select, openDialog } from '../../ui/dialog';
import { useLoad } from '../../ui/load';
import { type Params, link, navigate } from '../../ui/router';
import { Await, Empty } from '../../ui/states';
import { fromText, toText, unescapeBytes } from '../../values/bytes';
import { ChangeLog, CloseClient, LimitClient } from './actions';
import { ClientName, Missed } from './parts';
import { Connections, Details, Limits, type Row } from './tables';

const SAMPLE_MS = 1000;
const PAUSE_MS = 2000;
const SHOWN_CONNECTIONS = 50;
const SHOWN_DETAILS = 10;

/** For ranking, a request counts as this many bytes, as it does in the server. */
const REQUEST_BYTES = 1024;

type Order = 'LOAD' | 'WATCHERS' | 'LAG';

interface Query {
  order: Order;
  limit: number;
  client?: Selector;
  details?: boolean;
  watched_key?: string;
  lease?: string;
}

function rank({ usage = {}, seconds, ...row }: Row, order: Order): number[] {
  const [unread, lag, watchers] = [Number(row.unsent_bytes ?? 0), Number(row.lag ?? 0), Number(row.watcher_count ?? 0)];
  const bytes = Number(usage.requests ?? 0) * REQUEST_BYTES + Number(usage.received_bytes ?? 0) + Number(usage.sent_bytes ?? 0);
  const load = bytes / seconds;
  return { LOAD: [load + unread, lag, watchers], WATCHERS: [watchers, lag, load], LAG: [lag, unread, load] }[order];
}

async function loadRows(query: Query, signal: AbortSignal) {
  const replies = await callMembers<List>('list', { milliseconds: SAMPLE_MS, ...query }, signal);
  const rows = replies.flatMap(({ name, response }) =>
    (response?.connections ?? []).map((connection) => ({
      ...connection,
      member: name,
      seconds: Number(response?.microseconds) / 1e6,
    })),
  );
  rows.sort((a, b) => {
    const other = rank(a, query.order);
    const differences = rank(b, query.order).map((value, index) => value - (other[index] ?? 0));
    return differences.find((difference) => difference) ?? 0;
  });
  const total = replies.reduce((sum, { response }) => sum + Number(response?.unlisted ?? 0), rows.length);
  return { replies, total, rows: rows.slice(0, query.limit) };
}

function Results(query: Query) {
  const loaded = useLoad(JSON.stringify(query), (_: unknown, signal: AbortSignal) => loadRows(query, signal), PAUSE_MS);
  const limits = useLoad('limits', (_: unknown, signal: AbortSignal) => listLimits(signal), PAUSE_MS);
  return (
    <>
      {limits.data && <Limits replies={limits.data} />}
      <Await loaded={loaded}>
        {({ replies, total, rows }) => (
          <>
            <Missed replies={replies} />
            {!rows.length ? (
              <Empty icon="live" title={t('No connections')} />
            ) : query.details ? (
              rows.map((row) => <Details row={row} />)
            ) : (
              <div class="card">
                <Connections rows={rows} />
              </div>
            )}
            {total > rows.length && <p class="more">{t('{count} in total', { count: formatCount(total) })}</p>}
          </>
        )}
      </Await>
    </>
  );
}

function OneClient({ client }: { client: Selector }) {
  return (
    <div class="page">
      <nav class="crumbs">
        <a href={link('clients')}>{t('Clients')}</a>
      </nav>
      <PageHeader title={<ClientName client={client} />}>
        {mayManage() && [
          <Button label={t('Log requests')} onClick={() => openDialog(<ChangeLog client={client} />)} />,
          <Button icon="pause" label={t('Limit')} onClick={() => openDialog(<LimitClient client={client} />)} />,
          <Button
            icon="close"
            kind="danger"
            label={t('Close connections')}
            onClick={() => openDialog(<CloseClient client={client} />)}
          />,
        ]}
      </PageHeader>
      <Results order="LOAD" limit={SHOWN_DETAILS} client={client} details />
    </div>
  );
}

function AllClients({ params }: { params: Params }) {
  const orders: [Order, string][] = [
    ['LOAD', t('Load')],
    ['WATCHERS', t('Watchers')],
    ['LAG', t('Lag')],
  ];
  const [order = 'LOAD'] = orders.find(([name]) => name === params.order) ?? [];
  const [key, lease] = [toText(params.watching ?? '') ?? '', toText(params.lease ?? '') ?? ''];
  const id = leaseFromHex(lease);
  const set = (name: string) => (text: string) => navigate(link('clients', { ...params, [name]: fromText(text) }), true);
  return (
    <div class="page">
      <PageHeader title={t('Clients')} subtitle={<code>reevectl client list</code>}>
        {mayManage() && <Button label={t('Log level')} onClick={() => openDialog(<ChangeLog />)} />}
      </PageHeader>
      <div class="probe filters">
        <Select label={t('Sort by')} value={order} onValue={set('order')} options={orders} />
        <Field label={t('Watches the key')} class="key" value={key} onValue={set('watching')} />
        <Field label={t('Renews the lease')} class="key" value={lease} onValue={set('lease')} />
      </div>
      {lease && (!id || id === '0') ? (
        <Empty icon="clock" title={t('Lease not found')} />
      ) : (
        <Results order={order} limit={SHOWN_CONNECTIONS} watched_key={btoa(unescapeBytes(key))} lease={lease ? id : undefined} />
      )}
    </div>
  );
}

export function ClientsView({ params }: { params: Params }) {
  const kind = (['address', 'user', 'common_name'] as const).find((name) => params[name]);
  return kind ? <OneClient client={{ [kind]: toText(params[kind] ?? '') }} /> : <AllClients params={params} />;
}
