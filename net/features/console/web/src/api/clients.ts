// The Clients service. The console calls it on every member.
import { health, session } from './session';
import { call, isServedByCtl, isTokenRefusal, renewToken } from './transport';

const MAX_LISTED = 10_000;

/** `reevectl console` has the user agent of its gRPC library. */
const CTL_AGENT = 'tonic/';

/** Exactly one field is set. */
export interface Selector {
  address?: string;
  user?: string;
  common_name?: string;
}

export type Usage = Partial<Record<'requests' | 'writes' | 'received_bytes' | 'sent_bytes' | 'queue_microseconds', string>>;

/** Keys are in base64, and 64-bit numbers are text. */
export interface Connection {
  address?: string;
  users?: string[];
  common_name?: string;
  user_agent?: string;
  age_milliseconds?: string;
  closed?: boolean;
  usage?: Usage;
  prefix?: string;
  unsent_bytes?: string;
  call_count?: string;
  watcher_count?: string;
  lease_count?: string;
  lag?: string;
  calls?: { method: string; age_milliseconds?: string; key?: string; range_end?: string; unsent_bytes?: string }[];
  watchers?: { watch_id?: string; key?: string; range_end?: string; lag?: string }[];
  leases?: { lease: string; ttl: string; age_milliseconds?: string }[];
}

export interface List {
  microseconds: string;
  connections?: Connection[];
  unlisted?: string;
}

export interface Rate {
  per_second?: string;
}

export interface Limit {
  client: Selector;
  requests?: Rate;
  bytes?: Rate;
  /** A permanent limit has none. */
  seconds?: number;
  waiting?: string;
  refused?: string;
}

/** A member's response, or why there is none. */
export interface Reply<T> {
  name: string;
  response?: T;
  error?: string;
}

/** Whether a member has refused even a new token. More logins would then not help. */
let isRenewalFutile = false;

/** Each member expires a token by itself, and forgets it in a restart. So another member can refuse one that this member accepts. */
export async function callMembers<T>(method: string, request: object, signal?: AbortSignal) {
  const attempt = async () => (await call<{ members: Reply<T>[] }>(`v3/clients/${method}`, request, signal)).members;
  const isRefused = (replies: Reply<T>[]) => replies.some(({ error }) => isTokenRefusal(error));
  const replies = await attempt();
  isRenewalFutile &&= isRefused(replies);

  // A login needs a quorum, and this call does not.
  const mayRenew = isRefused(replies) && !isRenewalFutile && health.value.state === 'connected';
  if (!mayRenew || !(await renewToken().catch(() => false))) return replies;
  const repeated = await attempt();
  isRenewalFutile = isRefused(repeated);
  return repeated;
}

/** Counts the connections of a client on all members, and names their users. */
export async function countConnections(client: Selector) {
  const replies = await callMembers<{ connections?: string; users?: string[] }>('close', { client, dry_run: true });
  const connections = replies.reduce((sum, { response }) => sum + Number(response?.connections ?? 0), 0);
  return { connections, users: [...new Set(replies.flatMap(({ response }) => response?.users ?? []))].sort(), replies };
}

export const listLimits = (signal?: AbortSignal) => callMembers<{ limits?: Limit[] }>('limits', {}, signal);

/** Permanent limits are settings of the cluster, so they reach every member. */
export const changePermanentLimit = (change: 'set' | 'reset', limit: Limit, signal: AbortSignal) =>
  call('v3/settings/change', { [change]: { client_limits: [limit] } }, signal);

export async function findLimit({ address, user, common_name }: Selector) {
  const limits = (await listLimits()).flatMap(({ response }) => response?.limits ?? []);
  return (
    limits.find(({ client }) => client.address === address && client.user === user && client.common_name === common_name) ?? null
  );
}

/** Whether the client seems to include this page. The page cannot know its own address, so it looks for its user agent. */
export async function includesConsole(client: Selector) {
  if (client.user !== undefined) return client.user === session.value.user;
  const replies = await callMembers<List>('list', { client, milliseconds: 1, limit: MAX_LISTED });
  const isOwn = (agent?: string) =>
    agent && (isServedByCtl() ? agent.startsWith(CTL_AGENT) : navigator.userAgent.startsWith(agent));
  return replies.some(({ response }) => response?.connections?.some(({ user_agent }) => isOwn(user_agent)));
}
