// The key tree. Only the rows on screen are in the DOM, and a page is loaded when its placeholder scrolls into view.
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { explain } from '../../api/errors';
import type { Entry } from '../../api/keys';
import { t } from '../../i18n';
import { formatCount } from '../../i18n/format';
import { KeyText, keyLabel } from '../../ui/controls';
import { Icon } from '../../ui/icon';
import { Empty, Failure } from '../../ui/states';
import type { Bytes } from '../../values/bytes';
import { type Row, type TreeState, useTree } from './tree-state';

const ROW_HEIGHT = 30;
const OVERSCAN = 8;

interface TreeProps {
  root: Bytes;
  selected?: { key: Bytes; isFolder: boolean };
  onSelect: (entry: Entry) => void;
}

const isFolder = (entry: Entry) => entry.count !== undefined;

function RowContent({ row: { entry, parent, depth, isSkipped }, tree }: { row: Row; tree: TreeState }) {
  const error = tree.folders.get(parent)?.error;
  if (isSkipped) return <span class="muted">{t('Show earlier keys')}</span>;
  if (!entry) return <span class="muted">{error ? explain(error) : t('Loading…')}</span>;
  const name = entry.key.slice(depth ? parent.length : parent.slice(0, -1).lastIndexOf('/') + 1);
  return (
    <>
      <span class="twisty">{isFolder(entry) && <Icon name="chevron" />}</span>
      <Icon name={isFolder(entry) ? 'folder' : 'file'} />
      {name ? <KeyText bytes={name} /> : <i class="key muted">{t('(this prefix)')}</i>}
      {entry.leased && <Icon name="clock" />}
      {entry.count !== undefined && <span class="count">{formatCount(entry.count)}</span>}
    </>
  );
}

/** Handles a navigation key and returns the row that should get the cursor, or undefined for any other key. */
function move(key: string, rows: Row[], cursor: number, tree: TreeState): number | undefined {
  const { entry, depth = 0 } = rows[cursor] ?? {};
  const isOpen = entry && isFolder(entry) ? tree.expanded.has(entry.key) : undefined;
  if (entry && ((key === 'ArrowRight' && isOpen === false) || (key === 'ArrowLeft' && isOpen))) {
    tree.setExpanded(entry.key, !isOpen);
    return cursor;
  }
  if (key === 'ArrowLeft') return depth ? rows.findLastIndex((row, index) => index < cursor && row.depth < depth) : cursor;
  const steps: Record<string, number> = { ArrowDown: 1, ArrowUp: -1, PageDown: 20, PageUp: -20, Home: -Infinity, End: Infinity };
  const step = key === 'ArrowRight' ? Number(isOpen === true) : steps[key];
  return step === undefined ? undefined : Math.max(0, Math.min(rows.length - 1, cursor + step));
}

export function Tree({ root, selected, onSelect }: TreeProps) {
  const { tree, rows } = useTree(root);
  const element = useRef<HTMLDivElement>(null);
  const [scrollTop, setScrollTop] = useState(0);
  const [cursor, setCursor] = useState(0);
  const first = Math.max(0, Math.floor(scrollTop / ROW_HEIGHT) - OVERSCAN);
  const shown = rows.slice(first, first + Math.ceil(screen.height / ROW_HEIGHT) + 2 * OVERSCAN);
  const isSelected = ({ entry }: Row) =>
    entry !== undefined && entry.key === selected?.key && isFolder(entry) === selected.isFolder;
  const selectedIndex = rows.findIndex(isSelected);

  const moveTo = (index: number) => {
    setCursor(index);
    const [list, top] = [element.current, index * ROW_HEIGHT];
    if (list)
      list.scrollTop = Math.min(
        Math.max(0, top - ROW_HEIGHT),
        Math.max(list.scrollTop, top + 2 * ROW_HEIGHT - list.clientHeight),
      );
  };
  const activate = (index: number) => {
    const { entry, parent = '', isSkipped } = rows[index] ?? {};
    if (isSkipped) tree.showSkipped(parent);
    if (!entry) return;
    if (isFolder(entry)) tree.setExpanded(entry.key, !tree.expanded.has(entry.key) || index !== selectedIndex);
    onSelect(entry);
  };
  const onKeyDown = (event: KeyboardEvent) => {
    const target = event.key === 'Enter' ? (activate(cursor), cursor) : move(event.key, rows, cursor, tree);
    if (target === undefined) return;
    event.preventDefault();
    moveTo(target);
  };
  const onClick = (event: MouseEvent, { entry }: Row, index: number) => {
    const onTwisty = event.target instanceof Element && event.target.closest('.twisty');
    if (entry && isFolder(entry) && onTwisty) tree.setExpanded(entry.key, !tree.expanded.has(entry.key));
    else activate(index);
    setCursor(index);
  };
  useLayoutEffect(() => shown.forEach((row) => row.entry ?? row.isSkipped ?? tree.loadMore(row.parent)));
  useLayoutEffect(() => selected && tree.reveal(selected.key), [tree, selected?.key]);
  useLayoutEffect(() => moveTo(Math.max(selectedIndex, 0)), [tree, selected?.key, selectedIndex >= 0]);

  const { error, listing } = tree.folders.get(root) ?? {};
  if (error && !listing) return <Failure error={error} />;
  if (!rows.length) return <Empty icon="search" title={root ? t('No keys with this prefix') : t('No keys')} />;
  return (
    <div
      ref={element}
      class="tree"
      role="tree"
      tabIndex={0}
      aria-label={t('Keys')}
      aria-activedescendant={`row-${cursor}`}
      onKeyDown={onKeyDown}
      onScroll={(event) => setScrollTop(event.currentTarget.scrollTop)}
    >
      <div style={{ height: rows.length * ROW_HEIGHT, paddingTop: first * ROW_HEIGHT }}>
        {shown.map((row, offset) => (
          <div
            id={`row-${first + offset}`}
            role={row.entry && 'treeitem'}
            class={`tree-row ${first + offset === cursor ? 'cursor' : ''}`}
            style={{ height: ROW_HEIGHT, paddingLeft: 4 + Math.min(row.depth, 12) * 14 }}
            title={row.entry && keyLabel(row.entry.key)}
            aria-level={row.depth + 1}
            aria-selected={isSelected(row)}
            aria-expanded={row.entry && isFolder(row.entry) ? tree.expanded.has(row.entry.key) : undefined}
            onClick={(event) => onClick(event, row, first + offset)}
          >
            <RowContent row={row} tree={tree} />
          </div>
        ))}
      </div>
    </div>
  );
}
