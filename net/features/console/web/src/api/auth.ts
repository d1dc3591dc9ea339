// Users, roles and permissions.
import { ALL_KEYS, NO_END, type Permission, keyRange, wireRange } from './ranges';
import { call } from './transport';

export const FULL_ACCESS: Permission = { ...ALL_KEYS, read: true, write: true };

interface WirePermission {
  permType?: 'READ' | 'WRITE' | 'READWRITE';
  key?: string;
  range_end?: string;
}

/** A role's permission. Revoking it needs the range exactly as the cluster stores it. */
export interface Grant extends Permission {
  wire: WirePermission;
}

function toGrant(wire: WirePermission): Grant {
  const [start, end, type] = [atob(wire.key ?? '') || '\0', atob(wire.range_end ?? ''), wire.permType ?? 'READ'];
  const range = end ? { start, end: end === '\0' ? NO_END : end } : keyRange(start);
  return { ...range, read: type !== 'WRITE', write: type !== 'READ', wire };
}

export const listUsers = async () => (await call<{ users?: string[] }>('v3/auth/user/list')).users ?? [];
export const listRoles = async () => (await call<{ roles?: string[] }>('v3/auth/role/list')).roles ?? [];

export async function getRole(role: string): Promise<Grant[]> {
  if (role === 'root') return [{ ...FULL_ACCESS, wire: {} }];
  return ((await call<{ perm?: WirePermission[] }>('v3/auth/role/get', { role })).perm ?? []).map(toGrant);
}

export async function getUser(name: string) {
  const { roles = [] } = await call<{ roles?: string[] }>('v3/auth/user/get', { name });
  const ofRole = async (role: string) => (await getRole(role)).map((grant) => ({ ...grant, role }));
  return { roles, permissions: (await Promise.all(roles.map(ofRole))).flat() };
}

export const addUser = (name: string, password: string, signal: AbortSignal) =>
  call('v3/auth/user/add', { name, password, options: { no_password: !password } }, signal);
export const deleteUser = (name: string, signal: AbortSignal) => call('v3/auth/user/delete', { name }, signal);
export const changePassword = (name: string, password: string, signal: AbortSignal) =>
  call('v3/auth/user/changepw', { name, password }, signal);
export const grantRole = (user: string, role: string, signal: AbortSignal) => call('v3/auth/user/grant', { user, role }, signal);
export const revokeRole = (name: string, role: string, signal: AbortSignal) =>
  call('v3/auth/user/revoke', { name, role }, signal);
export const addRole = (name: string, signal: AbortSignal) => call('v3/auth/role/add', { name }, signal);
export const deleteRole = (role: string, signal: AbortSignal) => call('v3/auth/role/delete', { role }, signal);

/** Adds to what the role may do. The cluster replaces a grant of the same range, so the two are merged. */
export async function grantPermission(name: string, permission: Permission, signal: AbortSignal) {
  const held = (await getRole(name)).filter(({ start, end }) => start === permission.start && end === permission.end);
  const has = (access: 'read' | 'write') => [permission, ...held].some((each) => each[access]);
  const permType = has('read') ? (has('write') ? 'READWRITE' : 'READ') : 'WRITE';
  const isSingleKey = permission.end === keyRange(permission.start).end;
  const range = isSingleKey ? { key: btoa(permission.start) } : wireRange(permission);
  return call('v3/auth/role/grant', { name, perm: { permType, ...range } }, signal);
}

export const revokePermission = (role: string, { wire }: Grant, signal: AbortSignal) =>
  call('v3/auth/role/revoke', { role, key: wire.key, range_end: wire.range_end }, signal);
