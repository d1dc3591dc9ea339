// Small building blocks of all views.
import type { ComponentChildren } from 'preact';
import { ancestors } from '../api/ranges';
import { t } from '../i18n';
import { formatCount } from '../i18n/format';
import { type Bytes, escapeBytes } from '../values/bytes';
import { Icon, type IconName } from './icon';

/** Longer keys are cut on screen. Links and requests always use the whole key. */
const MAX_KEY_BYTES = 1000;
const MAX_CRUMBS = 12;

export type Tone = 'good' | 'warn' | 'bad' | 'accent';

interface ButtonProps {
  label: string;
  icon?: IconName;
  kind?: 'primary' | 'danger' | 'quiet';
  iconOnly?: boolean;
  disabled?: boolean;
  href?: string;
  onClick?: () => void;
}

export function Button({ label, icon, kind, iconOnly, href, ...rest }: ButtonProps) {
  const shared = {
    class: `button ${kind ?? ''} ${iconOnly ? 'square' : ''}`,
    ...(iconOnly && { title: label, 'aria-label': label }),
  };
  const content = [icon && <Icon name={icon} />, !iconOnly && label];
  return href ? (
    <a {...shared} href={href}>
      {content}
    </a>
  ) : (
    <button {...shared} {...rest} type="button">
      {content}
    </button>
  );
}

export const Badge = ({ tone, children }: { tone?: Tone; children: ComponentChildren }) => (
  <span class={`badge ${tone ?? ''}`}>{children}</span>
);

export const keyLabel = (bytes: Bytes) => escapeBytes(bytes.slice(0, MAX_KEY_BYTES)) + (bytes.length > MAX_KEY_BYTES ? '…' : '');

export const KeyText = ({ bytes }: { bytes: Bytes }) => <bdi class="key">{keyLabel(bytes)}</bdi>;

export function Meter({ fraction, tone }: { fraction: number; tone?: Tone }) {
  return (
    <span class={`meter ${tone ?? ''}`}>
      <span style={{ width: `${Math.min(100, fraction * 100 || 0)}%` }} />
    </span>
  );
}

export function Progress({ done, total }: { done?: number; total: number }) {
  if (done === undefined) return null;
  return (
    <div class="gauge" role="status">
      <Meter fraction={done / total} />
      {formatCount(done)} / {formatCount(total)}
    </div>
  );
}

export function Card({ title, actions, children }: { title: string; actions?: ComponentChildren; children: ComponentChildren }) {
  return (
    <section class="card" aria-label={title}>
      <header>
        <h2>{title}</h2>
        <div class="actions">{actions}</div>
      </header>
      {children}
    </section>
  );
}

export function Stat({ label, children }: { label: string; children: ComponentChildren }) {
  return (
    <div class="stat">
      <dt>{label}</dt>
      <dd>{children}</dd>
    </div>
  );
}

interface TableProps {
  /** A heading that starts with ">" is aligned right, for a column of numbers. */
  headings: string[];
  /** Where the columns do not fit, each row becomes a block of labeled cells, so that nothing needs sideways scrolling. */
  stacks?: boolean;
  children: ComponentChildren;
}

export function Table({ headings, stacks, children }: TableProps) {
  const labelCells = (body: HTMLTableSectionElement | null) => {
    for (const cell of body?.querySelectorAll<HTMLTableCellElement>('td:not([data-label])') ?? []) {
      cell.dataset.label = headings[cell.cellIndex]?.replace(/^>/, '');
    }
  };
  return (
    <div class={stacks ? 'table stacks' : 'table'}>
      <table>
        <thead>
          <tr>
            {headings.map((heading) => (
              <th class={heading.startsWith('>') ? 'number' : ''}>{heading.replace(/^>/, '')}</th>
            ))}
          </tr>
        </thead>
        <tbody ref={stacks ? labelCells : undefined}>{children}</tbody>
      </table>
    </div>
  );
}

export function Breadcrumbs({ path, href }: { path: Bytes; href: (prefix: Bytes) => string }) {
  const folders = ancestors(path.slice(0, -1).slice(0, MAX_KEY_BYTES)).slice(0, MAX_CRUMBS);
  return (
    <nav class="crumbs" aria-label={t('Path')}>
      <a href={href('')}>{t('All keys')}</a>
      {folders.map((folder, index) => [
        <Icon name="chevron" />,
        <a href={href(folder)}>
          <KeyText bytes={folder.slice(folders[index - 1]?.length ?? 0)} />
        </a>,
      ])}
    </nav>
  );
}

export function PageHeader({
  title,
  subtitle,
  children,
}: {
  title: ComponentChildren;
  subtitle?: ComponentChildren;
  children?: ComponentChildren;
}) {
  return (
    <header class="page-header">
      <div>
        <h1>{title}</h1>
        {subtitle && <div class="subtitle">{subtitle}</div>}
      </div>
      <div class="actions">{children}</div>
    </header>
  );
}

/** Saves a blob as a file. */
export function download(name: string, blob: Blob) {
  const url = URL.createObjectURL(blob);
  Object.assign(document.createElement('a'), { href: url, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}
