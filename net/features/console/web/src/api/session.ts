// Who the user is, what they may do, and whether the cluster is reachable.
import { Store } from '../ui/store';
import type { Bytes } from '../values/bytes';
import { FULL_ACCESS, getUser } from './auth';
import { type Permission, type Range, clip, contains, granted, prefixRange } from './ranges';
import { ApiError, Code, call, hasCode, logOut, loggedInUser, loginRequired } from './transport';

const HEARTBEAT_MS = 2000;
const HEARTBEAT_TIMEOUT_MS = 8000;

export interface Session {
  editable: boolean;
  version: string;
  authEnabled: boolean;
  user?: string;
  isAdmin: boolean;
  readable: Range[];
  writable: Range[];
}

export interface Health {
  state: 'connected' | 'leaderless' | 'disconnected';
}

export const session = new Store<Session>({
  editable: false,
  version: '',
  authEnabled: false,
  isAdmin: false,
  readable: [],
  writable: [],
});
export const health = new Store<Health>({ state: 'connected' });

/** Increases after each edit and each reconnection; views reload when it does. */
export const generation = new Store(0);
export const refresh = () => generation.set(generation.value + 1);

export const mayWrite = (range: Range) => session.value.editable && session.value.writable.some((own) => contains(own, range));

export const mayWriteWithin = (range: Range) => session.value.editable && clip(session.value.writable, range).length > 0;

export const mayManage = () => session.value.editable && session.value.isAdmin;

export const mayRead = (range: Range) => clip(session.value.readable, range).length > 0;

/** The parts of a prefix that the user may read. If there are none, the whole prefix, so that the cluster reports the denial. */
export function readableRanges(prefix: Bytes): Range[] {
  const ranges = clip(session.value.readable, prefixRange(prefix));
  return ranges.length ? ranges : [prefixRange(prefix)];
}

async function checkHealth() {
  try {
    const status = await call<{ leader?: string }>('v3/maintenance/status', {}, AbortSignal.timeout(HEARTBEAT_TIMEOUT_MS));
    health.set({ state: status.leader ? 'connected' : 'leaderless' });
  } catch (error) {
    health.set({ state: error instanceof ApiError && error.isDisconnected ? 'disconnected' : 'connected' });
  }
}

export async function keepCheckingHealth() {
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, HEARTBEAT_MS));
    if (loginRequired.value) continue;
    const before = health.value.state;
    await checkHealth();
    if (health.value.state !== 'connected') continue;
    // The cluster does not announce a change of permissions, and they cannot be read without a leader.
    if (before !== 'connected') void syncSession().then(refresh);
    else if (session.value.user !== undefined && !document.hidden) void syncSession();
  }
}

/** Resolves at the next heartbeat that finds a leader. */
export function nextContact(signal: AbortSignal) {
  return new Promise<void>((resolve, reject) => {
    const check = () => {
      if (!signal.aborted && health.value.state !== 'connected') return;
      health.listeners.delete(check);
      if (signal.aborted) reject(signal.reason as Error);
      else resolve();
    };
    health.listeners.add(check);
    signal.addEventListener('abort', check);
  });
}

const EVERYTHING = { isAdmin: true, permissions: [FULL_ACCESS] };

async function permissionsOf(user: string | undefined): Promise<{ isAdmin: boolean; permissions: Permission[] }> {
  if (user === undefined) return EVERYTHING;
  try {
    // The first attempt fails if a role is revoked between its requests.
    const { roles, permissions } = await getUser(user).catch(() => getUser(user));
    return { isAdmin: roles.includes('root'), permissions };
  } catch (error) {
    if (!hasCode(error, Code.Denied) && !hasCode(error, Code.Precondition)) throw error;
    return { isAdmin: false, permissions: [] };
  }
}

const toAccess = (authEnabled: boolean, user: string | undefined, { isAdmin, permissions } = EVERYTHING) => ({
  authEnabled,
  user,
  isAdmin,
  readable: granted(permissions, 'read'),
  writable: granted(permissions, 'write'),
});

/** The user that requests run as without a login: that of a client certificate, or of the flags of `reevectl console`. */
let defaultUser: string | undefined;
const userName = () => loggedInUser() ?? defaultUser;

async function readAccess() {
  const name = userName();
  // Older releases of etcd let only root ask.
  const { enabled = false } = await call<{ enabled?: boolean }>('v3/auth/status').catch((error: ApiError) => {
    if (error.isDisconnected) throw error;
    return { enabled: name !== undefined };
  });
  const user = enabled ? name : undefined;
  return toAccess(enabled, user, await permissionsOf(user));
}

let syncing: Promise<void> | undefined;

/** Reads the user's permissions again, and reloads the views if they have changed. */
export function syncSession(): Promise<void> {
  const before = session.value;
  const adopt = (access: ReturnType<typeof toAccess>) => {
    const after = { ...before, ...access };
    if (session.value !== before || JSON.stringify(after) === JSON.stringify(before)) return;
    session.set(after);
    refresh();
  };
  // After a failure the permissions stay as they are, until the next heartbeat.
  return (syncing ??= readAccess()
    .then(adopt, () => undefined)
    .finally(() => (syncing = undefined)));
}

/** Returns false if the user must sign in first. */
export async function openSession(): Promise<boolean> {
  loginRequired.set(false);
  const [settings] = await Promise.all([call<{ mode: string; user: string | null; version: string }>('settings'), checkHealth()]);
  defaultUser = settings.user ?? undefined;

  // Without a leader the page offers everything, and the cluster decides.
  const assumed = toAccess(userName() !== undefined, userName());
  const access = health.value.state === 'connected' && !loginRequired.value ? await readAccess().catch(() => assumed) : assumed;
  if (loginRequired.value) {
    logOut();
    return false;
  }
  session.set({ editable: settings.mode === 'write', version: settings.version, ...access });
  return true;
}
