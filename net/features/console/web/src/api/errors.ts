// Turns an error into its cause and the next step, in the page's language.
import { type Text, t } from '../i18n';
import { visible } from '../values/bytes';
import { ApiError, Code, PageRefusal } from './transport';

/** etcd's API identifies most errors only by their text. The first match counts. */
const BY_MESSAGE: [RegExp, Text][] = [
  [/invalid user ID or password/, 'Invalid user name or password.'],
  [/no password user/, 'This user has no password. Use its client certificate.'],
  [/authentication is not enabled/, 'Authentication is disabled. Reload the page to continue without signing in.'],
  [/console is read-only/, 'To edit, start reeve with --console=write or run reevectl console --write.'],
  [/invalid console session/, 'The link of reevectl console works once. Run the command again for a new one.'],
  [/lease TTL/, 'The TTL is too long. Enter at most 9,000,000,000 seconds.'],
  [
    /request is too large|larger than max|length too large|cannot read the request/,
    "The request exceeds the cluster's size limit. Use a smaller value, or raise --max-request-bytes.",
  ],
  [/database space exceeded/, 'The store has reached its quota and refuses writes. The Cluster page shows the remedy.'],
  [/corrupt cluster/, 'The cluster has a CORRUPT alarm and refuses requests. The Cluster page shows the remedy.'],
  [/has been compacted/, 'This revision has been compacted. Choose a later one.'],
  [/future revision/, 'This revision does not exist yet. Choose an earlier one.'],
  [/lease not found/, 'The lease has expired or has been revoked. Use a new TTL.'],
  [/key is not provided/, 'The key is empty. Enter a name.'],
  [/(user|role) name already exists/, 'This name is taken. Choose another one.'],
  [/(user|role) name not found/, 'This user or role does not exist. Choose one from the list.'],
  [/is not granted to/, 'It has already been revoked. Refresh to see the current state.'],
  [/invalid auth management/, 'The root user and its root role are required while authentication is enabled.'],
  [/permission not given/, 'The range is empty. Enter an end that sorts after its start.'],
  [/too many requests|overloaded|memory limit/, 'The member is overloaded. Try again in a moment.'],
  [/not supported for learner/, 'This member is a learner. Open the console of a voting member.'],
  [/history is incomplete/, 'The member did not confirm that it has sent the whole history. Try again.'],
  [/no leader/, 'This member has no leader. Try again in a moment, or check the Cluster page.'],
];

export function explain(error: unknown): string {
  if (!(error instanceof ApiError)) return visible((error as Error).message);
  if (error instanceof PageRefusal) return visible(error.message);
  if (error.isLimited) {
    return t('A limit applies to this console. An administrator can lift it under Clients. ({reason})', {
      reason: visible(error.message),
    });
  }

  // The message contains a prefix, which could match any pattern.
  const [, quota] = /^etcdserver: prefix quota exceeded: (.*)/.exec(error.message) ?? [];
  if (quota)
    return t('A quota is used up: {quota}. Delete keys, or ask an administrator to raise it.', { quota: visible(quota) });

  const known = BY_MESSAGE.find(([pattern]) => pattern.test(error.message));
  if (known) return t(known[1]);
  if (error.needsLogin) return t('Your session has ended. Sign in, and then try again.');
  if (error.code === Code.Denied) return t('Permission denied. Ask an administrator for a role that allows this.');
  if (error.code === Code.Canceled) return t('Stopped. A request that had already reached the cluster may still take effect.');
  if (error.isDisconnected) return t('The cluster did not respond. Check that the member is running, and try again.');
  return t('The cluster refused the request: {reason}', { reason: visible(error.message.replace(/^etcdserver: /, '')) });
}
