// The Clients service. The console calls it on every member.
import { health } from './session';
import { call, isTokenRefusal, renewToken } from './transport';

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
