// Leases. IDs are 64-bit integers, which the page keeps as decimal strings and shows in hexadecimal, as etcdctl does.
import type { Bytes } from '../values/bytes';
import { call } from './transport';

export interface Lease {
  id: string;
  granted: number;
  /** On the `performance.now()` clock; undefined once the lease has expired. */
  expires?: number;
  keys: Bytes[];
}

/** Go's `%016x`, in which the sign counts towards the width. */
export function leaseToHex(id: string): string {
  const value = BigInt(id);
  return value < 0n ? `-${(-value).toString(16).padStart(15, '0')}` : value.toString(16).padStart(16, '0');
}

export function leaseFromHex(hex: string): string | undefined {
  const [, sign, digits] = /^(-?)([0-9a-f]{1,16})$/i.exec(hex) ?? [];
  if (!digits) return undefined;
  const value = BigInt(`0x${digits}`);
  // Earlier releases of reevectl exported a negative ID in two's complement.
  if (!sign) return `${BigInt.asIntN(64, value)}`;
  return value <= 1n << 63n ? `${-value}` : undefined;
}

export async function listLeases(): Promise<string[]> {
  const { leases = [] } = await call<{ leases?: { ID: string }[] }>('v3/lease/leases');
  // The cluster orders them by expiry, which would shuffle the rows at each renewal.
  return leases.map((lease) => lease.ID).sort((a, b) => Number(BigInt(a) - BigInt(b)));
}

export async function getLease(id: string, withKeys = false): Promise<Lease> {
  type Response = { TTL?: string; grantedTTL?: string; keys?: string[] };
  const { TTL = '0', grantedTTL = '0', keys = [] } = await call<Response>('v3/lease/timetolive', { ID: id, keys: withKeys });
  const expires = Number(TTL) < 0 ? undefined : performance.now() + Number(TTL) * 1000;
  return { id, granted: Number(grantedTTL), expires, keys: keys.map((key) => atob(key)).sort() };
}

export const grantLease = async (ttl: number, id = '0', signal?: AbortSignal) =>
  (await call<{ ID: string }>('v3/lease/grant', { TTL: ttl, ID: id }, signal)).ID;
export const revokeLease = (id: string, signal?: AbortSignal) => call('v3/lease/revoke', { ID: id }, signal);
