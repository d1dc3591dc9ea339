// The Clients service. The console calls it on every member.
import { call } from './transport';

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

export const callMembers = async <T>(method: string, request: object, signal?: AbortSignal) =>
  (await call<{ members: Reply<T>[] }>(`v3/clients/${method}`, request, signal)).members;

/** Counts the connections of a client on all members, and names their users. */
export async function countConnections(client: Selector) {
  const replies = await callMembers<{ connections?: string; users?: string[] }>('close', { client, dry_run: true });
  const connections = replies.reduce((sum, { response }) => sum + Number(response?.connections ?? 0), 0);
  return { connections, users: [...new Set(replies.flatMap(({ response }) => response?.users ?? []))].sort(), replies };
}
