// The loaded pages of the key tree, and the rows that they make.
import { useLayoutEffect, useMemo, useState } from 'preact/hooks';
import { type Entry, type Listing, listChildren } from '../../api/keys';
import { ancestors, folderOf } from '../../api/ranges';
import { generation } from '../../api/session';
import { Code, hasCode } from '../../api/transport';
import { Store, useStore } from '../../ui/store';
import type { Bytes } from '../../values/bytes';

const PAGE_ENTRIES = 100;
const MAX_RELOAD_ENTRIES = 1000;

/** A link opens at most this many levels of the tree. */
const MAX_REVEAL_DEPTH = 32;

interface Folder {
  /** Where the listing begins, if the entries before it were skipped to reach a key. */
  from?: Bytes;
  listing?: Listing;
  error?: Error;
  request?: Promise<Listing>;
}

/** A key or folder; without an `entry`, the placeholder for the rest of `parent`, or for its skipped start. */
export interface Row {
  parent: Bytes;
  depth: number;
  entry?: Entry;
  isSkipped?: boolean;
}

export class TreeState {
  readonly rows = new Store<Row[]>([]);
  readonly folders = new Map<Bytes, Folder>();
  readonly expanded = new Set<Bytes>();
  /** The open key or prefix, which the loaded pages must include. */
  private target?: Bytes;

  constructor(readonly root: Bytes) {
    this.update();
  }

  private update() {
    const rows: Row[] = [];
    const add = (parent: Bytes, depth: number) => {
      const { listing, from } = this.folders.get(parent) ?? {};
      if (from !== undefined) rows.push({ parent, depth, isSkipped: true });
      for (const entry of listing?.entries ?? []) {
        rows.push({ parent, depth, entry });
        if (entry.count !== undefined && this.expanded.has(entry.key)) add(entry.key, depth + 1);
      }
      if (!listing || listing.next !== undefined) rows.push({ parent, depth });
    };
    add(this.root, 0);
    this.rows.set(rows);
  }

  private async load(prefix: Bytes, limit: number, from?: Bytes, before?: Listing) {
    const request = listChildren(
      prefix,
      limit,
      before ?? (from === undefined ? undefined : { entries: [], total: 0, next: from }),
    );
    const folder: Folder = { ...this.folders.get(prefix), error: undefined, request };
    this.folders.set(prefix, folder);
    try {
      Object.assign(folder, { listing: await request, from });
    } catch (error) {
      folder.error = error as Error;
      if (hasCode(error, Code.Denied)) Object.assign(folder, { listing: undefined, from: undefined });
    }
    folder.request = undefined;
    this.update();
    this.seekTarget(prefix);
  }

  /** Loads the page of a folder that leads to the target. Far into a large folder, it skips the entries before the target. */
  private seekTarget(prefix: Bytes) {
    const { listing, from, request, error } = this.folders.get(prefix) ?? {};
    if (!this.target?.startsWith(prefix) || !listing || request || error) return;
    const child = folderOf(this.target, prefix.length) ?? this.target;
    const isBefore = from !== undefined && child < from;
    const isAfter = listing.next !== undefined && child >= listing.next && listing.entries.at(-1)?.key !== child;
    const room = MAX_RELOAD_ENTRIES - listing.entries.length;
    if (isBefore) void this.load(prefix, PAGE_ENTRIES);
    else if (isAfter && room > 0) void this.load(prefix, room, from, listing);
    else if (isAfter) void this.load(prefix, PAGE_ENTRIES, child);
  }

  /** Lists a folder from its start again. */
  showSkipped(prefix: Bytes) {
    this.target = undefined;
    void this.load(prefix, PAGE_ENTRIES);
  }

  /** Loads the next page of a folder, unless one is on its way or has failed. */
  loadMore(prefix: Bytes) {
    const { listing, from, request, error } = this.folders.get(prefix) ?? {};
    if (!request && !error && (!listing || listing.next !== undefined)) void this.load(prefix, PAGE_ENTRIES, from, listing);
  }

  reload() {
    for (const [prefix, { listing, from }] of this.folders) {
      const limit = Math.min(Math.max(listing?.entries.length ?? 0, PAGE_ENTRIES), MAX_RELOAD_ENTRIES);
      if (prefix === this.root || this.expanded.has(prefix)) void this.load(prefix, limit, from);
    }
  }

  setExpanded(prefix: Bytes, isExpanded: boolean) {
    if (isExpanded) {
      this.expanded.add(prefix);
      if (!this.folders.has(prefix)) this.loadMore(prefix);
    } else {
      this.expanded.delete(prefix);
      this.folders.delete(prefix);
    }
    this.update();
  }

  /** Expands the folders around a key, and loads the pages that lead to it. */
  reveal(key: Bytes) {
    if (!key.startsWith(this.root)) return;
    for (const folder of ancestors(key, this.root.length).slice(0, MAX_REVEAL_DEPTH)) this.setExpanded(folder, true);
    this.target = key;
    for (const prefix of this.folders.keys()) this.seekTarget(prefix);
  }
}

export function useTree(root: Bytes) {
  const tree = useMemo(() => new TreeState(root), [root]);
  const [first, current] = [useState(generation.value)[0], useStore(generation)];
  useLayoutEffect(() => {
    if (current !== first) tree.reload();
  }, [current]);
  return { tree, rows: useStore(tree.rows) };
}
