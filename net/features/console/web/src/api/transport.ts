// Requests to the console's API, and the credentials that go with them.
import { Store } from '../ui/store';

export const Code = {
  Canceled: 1,
  Invalid: 3,
  Timeout: 4,
  Denied: 7,
  Exhausted: 8,
  Precondition: 9,
  OutOfRange: 11,
  Unimplemented: 12,
  Unavailable: 14,
  Unauthenticated: 16,
};

export const TIMEOUT_MS = 30_000;

export const isTokenRefusal = (message = '') => /revision of auth store is old|invalid auth token/.test(message);

export class ApiError extends Error {
  constructor(
    readonly code: number,
    message: string,
  ) {
    super(message);
  }

  get needsLogin() {
    return this.code === Code.Unauthenticated || /user name is empty/.test(this.message) || isTokenRefusal(this.message);
  }

  /** A limit on clients has refused the request. It has the code of an outage, so that clients retry. */
  get isLimited() {
    return /not executed: .* is limited to/.test(this.message);
  }

  get isDisconnected() {
    return (this.code === Code.Unavailable || this.code === Code.Timeout) && !this.isLimited;
  }

  /** Whether a write that ended with this error may have been applied. */
  get isUnconfirmed() {
    return this.isDisconnected || this.code === Code.Canceled;
  }
}

/** The server, or a proxy before it, does not accept requests from this page. The cluster has not seen the request. */
export class PageRefusal extends ApiError {
  constructor(message: string) {
    super(Code.Invalid, message);
  }
}

export const hasCode = (error: unknown, code: number) => error instanceof ApiError && error.code === code;

/** Whether the cluster wants a login that the page cannot supply by itself. */
export const loginRequired = new Store(false);

/** Kept in memory only. A change to any user or role invalidates JWTs, and the page then logs in again. */
let password: string | undefined;
let renewal: Promise<void> | undefined;

export const loggedInUser = () => sessionStorage.getItem('user') ?? undefined;

/**
 * A duplicated or restored tab has a copy of the token. So a tab uses its token only while its login is also in the storage that
 * all tabs share, from which signing out removes it.
 */
const loginKey = (name: string) => `login:${name}`;

/** Increases when this tab's user signs out, here or in another tab. */
export const signOuts = new Store(0);

function followSignOut() {
  const name = loggedInUser();
  if (name === undefined || (localStorage.getItem(loginKey(name)) ?? '') === sessionStorage.getItem('login')) return;
  logOut();
  signOuts.set(signOuts.value + 1);
}
addEventListener('storage', followSignOut);

export function signOut() {
  localStorage.removeItem(loginKey(loggedInUser() ?? ''));
  followSignOut();
}

async function authenticate(name: string, secret: string) {
  const response = await post('v3/auth/authenticate', JSON.stringify({ name, password: secret }), null);
  return ((await response.json()) as { token: string }).token;
}

/** Logs in again. Returns false if the page does not have the password. */
export async function renewToken() {
  const name = loggedInUser();
  if (name === undefined || password === undefined) return false;
  const store = (token: string) => void (loggedInUser() === name && sessionStorage.setItem('token', token));
  renewal ??= authenticate(name, password)
    .then(store)
    .finally(() => (renewal = undefined));
  await renewal.catch((failure: ApiError) => {
    if (failure.isDisconnected) throw failure;
    password = undefined;
  });
  return true;
}

export async function logIn(name: string, secret: string) {
  sessionStorage.setItem('token', await authenticate(name, secret));
  sessionStorage.setItem('user', name);
  const login = localStorage.getItem(loginKey(name)) ?? crypto.getRandomValues(new Uint32Array(2)).join('-');
  localStorage.setItem(loginKey(name), login);
  sessionStorage.setItem('login', login);
  password = secret;
}

export function logOut() {
  sessionStorage.removeItem('token');
  sessionStorage.removeItem('user');
  sessionStorage.removeItem('login');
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

export const isServedByCtl = () => localStorage.getItem('session') !== null;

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
  throw await failureOf(response);
}

async function failureOf(response: Response) {
  type Failure = { code?: number; message?: string; error?: Failure };
  const isText = response.headers.get('content-type')?.startsWith('text/plain');
  const body = isText ? response.text().then((message) => ({ message })) : response.json();
  const failure = (await body.catch(() => ({}))) as Failure;
  const { code, message = `HTTP ${response.status} ${response.statusText}` } = failure.error ?? failure;

  // Errors of the cluster have a gRPC code.
  const isRefusal = code === undefined ? response.status < 500 : /console's own page/.test(message);
  return isRefusal ? new PageRefusal(message.trim()) : new ApiError(code ?? Code.Unavailable, message);
}

/** Sends a request, and repeats it once with a new token if the old one has expired. */
export async function send(route: string, body: string, signal?: AbortSignal, mayRenew = true): Promise<Response> {
  followSignOut();
  const token = sessionStorage.getItem('token');
  try {
    return await post(route, body, token, signal);
  } catch (error) {
    if (!(error instanceof ApiError && error.needsLogin)) throw error;
    // The user has signed in or out, or another request has renewed the token, while this one was on its way.
    if (token !== sessionStorage.getItem('token')) return send(route, body, signal, mayRenew);
    if (mayRenew && (await renewToken())) return send(route, body, signal, false);
    loginRequired.set(true);
    throw error;
  }
}

export async function call<T = unknown>(route: string, request: object = {}, stop?: AbortSignal): Promise<T> {
  const signal = AbortSignal.any([AbortSignal.timeout(TIMEOUT_MS), ...(stop ? [stop] : [])]);
  const response = await send(route, JSON.stringify(request), signal);
  return (await response.json().catch((error: Error) => {
    throw interruption(error, signal);
  })) as T;
}
