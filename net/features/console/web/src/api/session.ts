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
    const before = health.value.state;
    if (!loginRequired.value) await checkHealth();
    // Permissions cannot be read without a leader, so they are read again once there is one.
    if (before !== 'connected' && health.value.state === 'connected') await openSession().then(refresh, refresh);
  }
}

async function permissionsOf(user: string | undefined): Promise<{ isAdmin: boolean; permissions: Permission[] }> {
  // The name behind `reevectl --auth-jwt-token` is unknown. The page then offers everything, and the cluster decides.
  if (user === undefined) return { isAdmin: true, permissions: [FULL_ACCESS] };
  try {
    const { roles, permissions } = await getUser(user);
    return { isAdmin: roles.includes('root'), permissions };
  } catch (error) {
    if (hasCode(error, Code.Unavailable)) return permissionsOf(undefined);
    return { isAdmin: false, permissions: [] };
  }
}

export async function openSession() {
  loginRequired.set(false);
  const [settings] = await Promise.all([call<{ mode: string; user: string | null; version: string }>('settings'), checkHealth()]);
  if (loginRequired.value) return logOut();
  const name = loggedInUser() ?? settings.user ?? undefined;
  // AuthStatus needs a quorum, so without a leader the page assumes that authentication is on if it has a user.
  const assumed = { enabled: name !== undefined };
  const ask = () => call<{ enabled?: boolean }>('v3/auth/status').catch(() => assumed);
  const { enabled = false } = health.value.state === 'connected' ? await ask() : assumed;
  const user = enabled ? name : undefined;
  const { isAdmin, permissions } = await permissionsOf(health.value.state === 'connected' ? user : undefined);
  session.set({
    editable: settings.mode === 'write',
    version: settings.version,
    authEnabled: enabled,
    user,
    isAdmin,
    readable: granted(permissions, 'read'),
    writable: granted(permissions, 'write'),
  });
}
