// The loaded pages of the key tree, and the rows that they make.
import { useLayoutEffect, useMemo, useState } from 'preact/hooks';
import { type Entry, type Listing, listChildren } from '../../api/keys';
import { ancestors } from '../../api/ranges';
import { generation } from '../../api/session';
import { Store, useStore } from '../../ui/store';
import type { Bytes } from '../../values/bytes';

const PAGE_ENTRIES = 100;
const MAX_RELOAD_ENTRIES = 1000;

/** A link opens at most this many levels of the tree. */
const MAX_REVEAL_DEPTH = 32;

interface Folder {
  listing?: Listing;
  error?: Error;
  request?: Promise<Listing>;
}

/** A key or folder; without an `entry`, the placeholder for the rest of `parent`. */
export interface Row {
  parent: Bytes;
  depth: number;
  entry?: Entry;
}

export class TreeState {
  readonly rows = new Store<Row[]>([]);
  readonly folders = new Map<Bytes, Folder>();
  readonly expanded = new Set<Bytes>();

  constructor(readonly root: Bytes) {
    this.update();
  }

  private update() {
    const rows: Row[] = [];
    const add = (parent: Bytes, depth: number) => {
      const listing = this.folders.get(parent)?.listing;
      for (const entry of listing?.entries ?? []) {
        rows.push({ parent, depth, entry });
        if (entry.count !== undefined && this.expanded.has(entry.key)) add(entry.key, depth + 1);
      }
      if (!listing || listing.next !== undefined) rows.push({ parent, depth });
    };
    add(this.root, 0);
    this.rows.set(rows);
  }

  private async load(prefix: Bytes, limit: number, before?: Listing) {
    const request = listChildren(prefix, limit, before);
    const folder: Folder = { listing: this.folders.get(prefix)?.listing, request };
    this.folders.set(prefix, folder);
    try {
      folder.listing = await request;
    } catch (error) {
      folder.error = error as Error;
    }
    folder.request = undefined;
    this.update();
  }

  /** Loads the next page of a folder, unless one is on its way or has failed. */
  loadMore(prefix: Bytes) {
    const { listing, request, error } = this.folders.get(prefix) ?? {};
    if (!request && !error && (!listing || listing.next !== undefined)) void this.load(prefix, PAGE_ENTRIES, listing);
  }

  reload() {
    for (const [prefix, { listing }] of this.folders) {
      const limit = Math.min(Math.max(listing?.entries.length ?? 0, PAGE_ENTRIES), MAX_RELOAD_ENTRIES);
      if (prefix === this.root || this.expanded.has(prefix)) void this.load(prefix, limit);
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

  /** Expands the folders around a key. */
  reveal(key: Bytes) {
    if (!key.startsWith(this.root)) return;
    for (const folder of ancestors(key, this.root.length).slice(0, MAX_REVEAL_DEPTH)) this.setExpanded(folder, true);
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
