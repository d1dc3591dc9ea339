// Numbers, sizes and times in the user's language.
import { language, t } from '.';

const integers = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
const threeDigits = (value: number) => Number(value.toPrecision(3));

export const formatCount = (count: number) => integers.format(count);
export const formatKeys = (count: number) => (count === 1 ? t('1 key') : t('{count} keys', { count: formatCount(count) }));
export const formatRate = (rate: number) => `${rate < 10 ? Number(rate.toFixed(1)) : formatCount(rate)}/s`;
export const formatClock = (time: number) => new Date(time).toTimeString().slice(0, 8);
export const formatDate = (time: number) => new Date(time).toLocaleDateString(language.value, { dateStyle: 'medium' });
export const formatTime = (time: number) => `${formatDate(time)} ${formatClock(time)}`;

/** As in "300 deleted". */
export function formatChanges({ created, updated, deleted }: Record<'created' | 'updated' | 'deleted', number>): string {
  const parts = [
    created && t('{count} created', { count: formatCount(created) }),
    updated && t('{count} updated', { count: formatCount(updated) }),
    deleted && t('{count} deleted', { count: formatCount(deleted) }),
  ];
  return parts.filter(Boolean).join(', ');
}

export function formatBytes(bytes: number): string {
  const units = ['B', 'kB', 'MB', 'GB', 'TB', 'PB', 'EB'];
  const unit = Math.floor(Math.log10(Math.max(threeDigits(bytes), 1)) / 3);
  return `${threeDigits(bytes / 1000 ** unit)} ${units[unit]}`;
}

export function formatLatency(seconds: number): string {
  return seconds < 1 ? `${Number((seconds * 1000).toPrecision(seconds < 0.01 ? 2 : 3))} ms` : `${threeDigits(seconds)} s`;
}

/** A duration in its two largest units. */
export function formatDuration(total: number): string {
  const [d, h, m, s] = [
    Math.floor(total / 86400),
    Math.floor(total / 3600) % 24,
    Math.floor(total / 60) % 60,
    Math.floor(total) % 60,
  ];
  if (d) return t('{d}d {h}h', { d, h });
  if (h) return t('{h}h {m}m', { h, m });
  return m ? t('{m}m {s}s', { m, s }) : t('{s}s', { s });
}
