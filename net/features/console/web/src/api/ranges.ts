// Key ranges and the permissions on them.
import type { Bytes } from '../values/bytes';

/** Sorts after every key, because no byte is this large. */
export const NO_END = '\u0100';

/** The keys from `start` up to, but not including, `end`. */
export interface Range {
  start: Bytes;
  end: Bytes;
}

export interface Permission extends Range {
  read: boolean;
  write: boolean;
}

export const keyRange = (key: Bytes): Range => ({ start: key, end: `${key}\0` });

export function prefixRange(prefix: Bytes): Range {
  let length = prefix.length;
  while (prefix[length - 1] === '\xff') length--;
  const end = length ? prefix.slice(0, length - 1) + String.fromCharCode(prefix.charCodeAt(length - 1) + 1) : NO_END;
  return { start: prefix || '\0', end };
}

export const ALL_KEYS = prefixRange('');

/** The fields of a request for this range. */
export const wireRange = ({ start, end }: Range) => ({ key: btoa(start), range_end: btoa(end === NO_END ? '\0' : end) });

export const contains = (outer: Range, inner: Range) => outer.start <= inner.start && inner.end <= outer.end;

/** The parts of `ranges` that lie within `bounds`. */
export function clip(ranges: Range[], bounds: Range): Range[] {
  return ranges
    .map(({ start, end }) => ({ start: start > bounds.start ? start : bounds.start, end: end < bounds.end ? end : bounds.end }))
    .filter(({ start, end }) => start < end);
}

/** The union of permissions, as sorted ranges that do not overlap. */
export function combine(permissions: Permission[]): Permission[] {
  const edges = permissions.flatMap((permission) => [
    { key: permission.start, step: 1, permission },
    { key: permission.end, step: -1, permission },
  ]);
  edges.sort((a, b) => Number(a.key > b.key) - Number(a.key < b.key));
  const combined: Permission[] = [];
  let [readers, writers] = [0, 0];
  edges.forEach(({ key, step, permission }, index) => {
    if (permission.read) readers += step;
    if (permission.write) writers += step;
    const [end, last] = [edges[index + 1]?.key ?? key, combined.at(-1)];
    const [read, write] = [readers > 0, writers > 0];
    if (end === key || !(read || write)) return;
    if (last?.end === key && last.read === read && last.write === write) last.end = end;
    else combined.push({ start: key, end, read, write });
  });
  return combined;
}

/** The ranges on which `permissions` grant one kind of access. */
export function granted(permissions: Permission[], access: 'read' | 'write'): Range[] {
  const matching = permissions.filter((permission) => permission[access]);
  return combine(matching.map(({ start, end }) => ({ start, end, read: true, write: true })));
}

/** The folder that holds `key` below its first `depth` bytes, by the same rule as the server's tree. */
export function folderOf(key: Bytes, depth: number): Bytes | undefined {
  const slash = key.indexOf('/', Math.max(depth, 1));
  return slash < 0 ? undefined : key.slice(0, slash + 1);
}

/** The folders around a key, outermost first. */
export function ancestors(key: Bytes, depth = 0): Bytes[] {
  const folders = [];
  for (let folder = folderOf(key, depth); folder; folder = folderOf(key, folder.length)) folders.push(folder);
  return folders;
}
