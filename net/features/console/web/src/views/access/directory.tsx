// The layout and the permission cells that the Users and Roles views share.
import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import { ALL_KEYS, NO_END, type Permission, type Range, contains, keyRange, prefixRange } from '../../api/ranges';
import { mayManage, session } from '../../api/session';
import { t } from '../../i18n';
import { ShowMore } from '../../ui/code';
import { Badge, Button, KeyText } from '../../ui/controls';
import { Icon } from '../../ui/icon';
import { useLoad } from '../../ui/load';
import { PrefixInput } from '../../ui/prefix-input';
import { type Params, link } from '../../ui/router';
import { Await, Empty, Notice } from '../../ui/states';
import { fromText, toText } from '../../values/bytes';

const PAGE_NAMES = 200;

export const nameLink = (view: 'users' | 'roles', name: string) => link(view, { name: fromText(name) });
export const Name = ({ name }: { name: string }) => <KeyText bytes={fromText(name)} />;

export function RangeText({ range }: { range: Range }) {
  if (contains(range, ALL_KEYS)) return <b>{t('All keys')}</b>;
  const start = <KeyText bytes={range.start} />;
  if (range.end === keyRange(range.start).end)
    return (
      <>
        {start} <Badge>{t('Key')}</Badge>
      </>
    );
  if (range.end === prefixRange(range.start).end)
    return (
      <>
        {start} <Badge>{t('Prefix')}</Badge>
      </>
    );
  return (
    <>
      [{start}, {range.end === NO_END ? '∞' : <KeyText bytes={range.end} />}) <Badge>{t('Range')}</Badge>
    </>
  );
}

export function AccessBadges({ read, write }: Pick<Permission, 'read' | 'write'>) {
  return (
    <span class="badges">
      {read && <Badge tone="good">{t('Read')}</Badge>}
      {write && <Badge tone="warn">{t('Write')}</Badge>}
      {!read && !write && <Badge tone="bad">{t('No access')}</Badge>}
    </span>
  );
}

interface DirectoryProps {
  view: 'users' | 'roles';
  params: Params;
  list: () => Promise<string[]>;
  emptyTitle: string;
  createLabel: string;
  onCreate: () => void;
  children: (name: string) => ComponentChildren;
}

export function Directory({ view, params, list, emptyTitle, createLabel, onCreate, children }: DirectoryProps) {
  const loaded = useLoad(view, list);
  const [filter, setFilter] = useState('');
  const [limit, setLimit] = useState(PAGE_NAMES);
  const icon = view === 'users' ? 'user' : 'shield';
  const selected = toText(params.name ?? '') || loaded.data?.[0];
  const names = (loaded.data ?? []).filter((name) => fromText(name).includes(filter));
  return (
    <div class="split slim shows-both">
      <aside>
        <div class="toolbar">
          <PrefixInput label={t('Filter')} value={filter} onValue={setFilter} />
          {mayManage() && <Button icon="plus" iconOnly kind="primary" label={createLabel} onClick={onCreate} />}
        </div>
        <nav class="list">
          {names.slice(0, limit).map((name) => (
            <a class="entry" href={nameLink(view, name)} aria-current={name === selected}>
              <Icon name={icon} />
              <Name name={name} />
            </a>
          ))}
          {names.length > limit && <ShowMore onClick={() => setLimit(limit * 2)} />}
        </nav>
      </aside>
      <div class="page">
        {!session.value.authEnabled && (
          <Notice>
            <p>
              {t('Authentication is disabled: every client can read and write all keys.')}{' '}
              {t('To enable it, give each client a user with a role, and then run:')}
              <code class="commands">{'reevectl user add root\nreevectl user grant-role root root\nreevectl auth enable'}</code>
            </p>
          </Notice>
        )}
        <Await loaded={loaded}>
          {() => (selected === undefined ? <Empty icon={icon} title={emptyTitle} /> : children(selected))}
        </Await>
      </div>
    </div>
  );
}
