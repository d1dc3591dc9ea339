import { useEffect, useState } from 'preact/hooks';
import type { Lease } from '../api/leases';
import { t } from '../i18n';
import { formatDuration } from '../i18n/format';
import { Badge, Meter } from './controls';

/** The time that a lease has left. */
export function Countdown({ lease }: { lease: Lease }) {
  const [, setTick] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => setTick((tick) => tick + 1), 1000);
    return () => clearInterval(timer);
  }, []);
  if (lease.expires === undefined) return <Badge tone="bad">{t('Expired')}</Badge>;
  const left = Math.max(0, Math.ceil((lease.expires - performance.now()) / 1000));
  return (
    <span class="gauge" role="timer">
      <Meter fraction={left / lease.granted} tone={left < lease.granted / 5 ? 'warn' : 'good'} />
      {formatDuration(left)}
    </span>
  );
}
