// The dialogs that close, limit and log clients.
import { useState } from 'preact/hooks';
import {
  type Rate,
  type Selector,
  callMembers,
  changePermanentLimit,
  countConnections,
  findLimit,
  includesConsole,
} from '../../api/clients';
import { t } from '../../i18n';
import { formatCount } from '../../i18n/format';
import { Dialog, Field, Select, toast } from '../../ui/dialog';
import { useLoad } from '../../ui/load';
import { Await, Notice } from '../../ui/states';
import { ClientName, Missed, Name, missedText } from './parts';

const MAX_MINUTES = 7 * 24 * 60;
const SHOWN_USERS = 20;

/** Applies a change on all members. If it misses one, the dialog stays open and names it. */
async function change(method: string, request: object, signal: AbortSignal) {
  const replies = await callMembers(method, request, signal);
  const [missed, values] = [
    missedText(replies),
    { count: replies.filter(({ response }) => response).length, total: replies.length },
  ];
  const summary = t('Done on {count} of {total} members.', values);
  if (missed.length) throw new Error([summary, ...missed].join(' '));
  toast(summary);
}

const useReach = (client: Selector) => useLoad('reach', () => countConnections(client));

function Reach({ client, loaded }: { client: Selector; loaded: ReturnType<typeof useReach> }) {
  return (
    <>
      <div class="subject">
        <ClientName client={client} />
      </div>
      <Await loaded={loaded}>
        {({ connections, users, replies }) => (
          <>
            <p>
              {t('Connections: {connections}. Users: {users}.', { connections: formatCount(connections), users: users.length })}
              {users.slice(0, SHOWN_USERS).map((user) => [' ', <Name text={user} />])}
            </p>
            <Missed replies={replies} />
          </>
        )}
      </Await>
    </>
  );
}

const Minutes = (props: { value: string; onValue: (value: string) => void; min: number }) => (
  <Field label={t('Duration in minutes')} type="number" required max={MAX_MINUTES} {...props} />
);

export function CloseClient({ client }: { client: Selector }) {
  const loaded = useReach(client);
  const close = (signal: AbortSignal) => change('close', { client }, signal);
  return (
    <Dialog title={t('Close these connections?')} action={t('Close connections')} danger disabled={!loaded.data} onSubmit={close}>
      <Reach client={client} loaded={loaded} />
      <p>{t('Its leases stay, and it can connect again at once.')}</p>
    </Dialog>
  );
}

const rateText = (rate?: Rate) => (rate ? (rate.per_second ?? '0') : '');

export function LimitClient({ client }: { client: Selector }) {
  // A new limit replaces both rates of the one in force, so the fields start from that.
  const loaded = useLoad('limit', () => Promise.all([findLimit(client), includesConsole(client)]));
  const [current, isOwn] = loaded.data ?? [];
  const [requests = rateText(current?.requests), setRequests] = useState<string>();
  const [bytes = rateText(current?.bytes), setBytes] = useState<string>();
  const [minutes = `${Math.ceil((current?.seconds ?? 3600) / 60)}`, setMinutes] = useState<string>();
  const [term = current && !current.seconds ? 'permanent' : 'temporary', setTerm] = useState<string>();
  const terms: [string, string][] = [
    ['temporary', t('Temporary')],
    ['permanent', t('Permanent')],
  ];

  const rate = (text: string) => (text ? { per_second: `${Number(text)}` } : undefined);
  const limit = { client, requests: rate(requests), bytes: rate(bytes) };
  const set = async (signal: AbortSignal) => {
    if (term === 'temporary') return change('set-limit', { limit: { ...limit, seconds: Number(minutes) * 60 } }, signal);
    await changePermanentLimit('set', limit, signal);
    // A temporary limit would keep the new one from taking effect.
    await callMembers('lift-limit', { client }, signal);
  };
  const bounds = { type: 'number', min: 0, max: Number.MAX_SAFE_INTEGER };
  return (
    <Dialog
      title={t('Limit this client')}
      action={current ? t('Replace limit') : t('Set limit')}
      disabled={!loaded.data || (!requests && !bytes)}
      review={isOwn ? { of: client, label: t('Limit this console too') } : undefined}
      onSubmit={set}
    >
      <Reach client={client} loaded={useReach(client)} />
      {isOwn && (
        <Notice tone="warn">
          {t('This client seems to include this console. Its Clients view keeps working under a limit.')}
        </Notice>
      )}
      <Await loaded={loaded}>
        {() => (
          <>
            <Field label={t('Requests per second')} {...bounds} value={requests} onValue={setRequests} />
            <Field label={t('Bytes per second')} {...bounds} value={bytes} onValue={setBytes} />
            {!client.address && <Select label={t('Kind of limit')} value={term} onValue={setTerm} options={terms} />}
            {term === 'temporary' && <Minutes min={1} value={minutes} onValue={setMinutes} />}
          </>
        )}
      </Await>
      <p>
        {t('The rates apply to each member. A temporary limit replaces a permanent one until it ends, or the member restarts.')}
      </p>
    </Dialog>
  );
}

export function LiftLimit({ client, isPermanent }: { client: Selector; isPermanent: boolean }) {
  const lift = async (signal: AbortSignal) => {
    await (isPermanent ? changePermanentLimit('reset', { client }, signal) : change('lift-limit', { client }, signal));
  };
  return (
    <Dialog
      title={isPermanent ? t('Lift this permanent limit?') : t('Lift this limit?')}
      action={t('Lift limit')}
      onSubmit={lift}
    >
      <div class="subject">
        <ClientName client={client} />
      </div>
    </Dialog>
  );
}

/** Logs the requests of a client. Without one, changes the log level. */
export function ChangeLog({ client }: { client?: Selector }) {
  const [level, setLevel] = useState('debug');
  const [minutes, setMinutes] = useState('10');
  const request = { ...(client ? { client } : { level }), seconds: Number(minutes) * 60 };
  const levels = ['debug', 'info', 'warn', 'error'].map((name): [string, string] => [name, name]);
  return (
    <Dialog
      title={client ? t('Log requests') : t('Log level')}
      action={t('Save')}
      onSubmit={(signal) => change('set-log', request, signal)}
    >
      {client ? (
        <div class="subject">
          <ClientName client={client} />
        </div>
      ) : (
        <Select label={t('Log level')} value={level} onValue={setLevel} options={levels} />
      )}
      <Minutes min={0} value={minutes} onValue={setMinutes} />
    </Dialog>
  );
}
