// Requests to the console's API, and the credentials that go with them.
import { Store } from '../ui/store';

export const Code = {
  Canceled: 1,
  Invalid: 3,
  Timeout: 4,
  Denied: 7,
  Exhausted: 8,
  OutOfRange: 11,
  Unimplemented: 12,
  Unavailable: 14,
  Unauthenticated: 16,
};

const TIMEOUT_MS = 30_000;

export class ApiError extends Error {
  constructor(
    readonly code: number,
    message: string,
  ) {
    super(message);
  }

  get needsLogin() {
    return this.code === Code.Unauthenticated || /user name is empty|revision of auth store is old/.test(this.message);
  }

  get isDisconnected() {
    return this.code === Code.Unavailable || this.code === Code.Timeout;
  }

  /** Whether a write that ended with this error may have been applied. */
  get isUnconfirmed() {
    return this.isDisconnected || this.code === Code.Canceled;
  }
}

export const hasCode = (error: unknown, code: number) => error instanceof ApiError && error.code === code;

/** Whether the cluster wants a login that the page cannot supply by itself. */
export const loginRequired = new Store(false);

/** Kept in memory only. A change to any user or role invalidates JWTs, and the page then logs in again. */
let password: string | undefined;
let renewal: Promise<void> | undefined;

export const loggedInUser = () => sessionStorage.getItem('user') ?? undefined;

export async function logIn(name: string, secret: string) {
  const response = await post('v3/auth/authenticate', JSON.stringify({ name, password: secret }), null);
  const { token } = (await response.json()) as { token: string };
  sessionStorage.setItem('token', token);
  sessionStorage.setItem('user', name);
  password = secret;
}

export function logOut() {
  sessionStorage.removeItem('token');
  sessionStorage.removeItem('user');
  password = undefined;
}

/** Exchanges the one-time token in the link that `reevectl console` prints for a session of that process. */
export async function redeemLink() {
  const token = /^#token=([\w-]+)$/.exec(location.hash)?.[1];
  if (!token) return;
  location.replace('#/keys');
  const response = await fetch('api/session', { method: 'POST', headers: { 'x-reeve-console': token } });
  if (response.ok) localStorage.setItem('session', ((await response.json()) as { session: string }).session);
}

function interruption(error: Error, signal?: AbortSignal) {
  const isStopped = signal?.aborted && (signal.reason as Error).name === 'AbortError';
  return new ApiError(isStopped ? Code.Canceled : Code.Unavailable, error.message);
}

async function post(route: string, body: string, token: string | null, signal?: AbortSignal): Promise<Response> {
  const headers = { 'x-reeve-console': localStorage.getItem('session') ?? '1', ...(token && { authorization: token }) };
  const request = { method: 'POST', headers, body, signal: signal ?? AbortSignal.timeout(TIMEOUT_MS) };
  const response = await fetch(`api/${route}`, request).catch((error: Error) => {
    throw interruption(error, signal);
  });
  if (response.ok) return response;
  type Failure = { code?: number; message?: string; error?: Failure };
  const json = (await response.json().catch(() => ({}))) as Failure;
  const { code = Code.Unavailable, message = `HTTP ${response.status}` } = json.error ?? json;
  throw new ApiError(code, message);
}

/** Sends a request, and repeats it once with a new token if the old one has expired. */
export async function send(route: string, body: string, signal?: AbortSignal, mayRenew = true): Promise<Response> {
  try {
    return await post(route, body, sessionStorage.getItem('token'), signal);
  } catch (error) {
    if (!(error instanceof ApiError && error.needsLogin)) throw error;
    const name = loggedInUser();
    if (!mayRenew || name === undefined || password === undefined) {
      loginRequired.set(true);
      throw error;
    }
    renewal ??= logIn(name, password).finally(() => (renewal = undefined));
    await renewal.catch((failure: ApiError) => {
      if (failure.isDisconnected) throw failure;
    });
    return send(route, body, signal, false);
  }
}

export async function call<T = unknown>(route: string, request: object = {}, stop?: AbortSignal): Promise<T> {
  const signal = AbortSignal.any([AbortSignal.timeout(TIMEOUT_MS), ...(stop ? [stop] : [])]);
  const response = await send(route, JSON.stringify(request), signal);
  return (await response.json().catch((error: Error) => {
    throw interruption(error, signal);
  })) as T;
}
