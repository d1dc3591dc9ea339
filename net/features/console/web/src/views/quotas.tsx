// The quotas of prefixes, each with its usage. A user sees those of the prefixes that it may read or write.
import { Code, call, hasCode } from '../api/transport';
import { t } from '../i18n';
import { formatBytes, formatCount } from '../i18n/format';
import { Card, KeyText, Meter, Table } from '../ui/controls';
import { useLoad } from '../ui/load';
import { link } from '../ui/router';
import { Failure } from '../ui/states';
import type { Bytes } from '../values/bytes';

/** The share from which `reevectl doctor` warns. */
const WARNING_SHARE = 0.8;

interface PrefixUsage {
  prefix: string;
  bytes?: string;
  max_bytes?: string;
  keys?: string;
  max_keys?: string;
  is_pending?: boolean;
}

async function readQuotas(signal: AbortSignal) {
  const { prefixes = [] } = await call<{ prefixes?: PrefixUsage[] }>('v3/quotas/usage', { serializable: true }, signal);
  return prefixes.map((usage) => ({ ...usage, prefix: atob(usage.prefix) }));
}

function Amount({ used = '0', limit, format }: { used?: string; limit?: string; format: (value: number) => string }) {
  const share = Number(used) / Number(limit);
  const tone = share >= 1 ? 'bad' : share >= WARNING_SHARE ? 'warn' : 'good';
  return (
    <>
      <td class="number">{limit ? `${format(Number(used))} / ${format(Number(limit))}` : format(Number(used))}</td>
      <td>{limit && <Meter fraction={share} tone={tone} />}</td>
    </>
  );
}

/** Shows the quotas below and above `prefix`. There is no card without any, as on etcd, which lacks the method. */
export function Quotas({ prefix }: { prefix: Bytes }) {
  const { data = [], error } = useLoad<PrefixUsage[]>('quotas', (_, signal) => readQuotas(signal));
  const shown = data.filter((usage) => usage.prefix.startsWith(prefix) || prefix.startsWith(usage.prefix));
  if (error && !hasCode(error, Code.Unimplemented)) {
    return (
      <Card title={t('Quotas')}>
        <Failure error={error} />
      </Card>
    );
  }
  if (!shown.length) return null;
  return (
    <Card title={t('Quotas')}>
      <Table stacks headings={[t('Prefix'), `>${t('Counted size')}`, '', `>${t('Keys')}`, '']}>
        {shown.map((usage) => (
          <tr key={usage.prefix}>
            <td class="grow">
              <a href={link('usage', { prefix: usage.prefix })}>
                <KeyText bytes={usage.prefix} />
              </a>
              {usage.is_pending && <span class="muted"> {t('Still counting')}</span>}
            </td>
            <Amount used={usage.bytes} limit={usage.max_bytes} format={formatBytes} />
            <Amount used={usage.keys} limit={usage.max_keys} format={formatCount} />
          </tr>
        ))}
      </Table>
    </Card>
  );
}
