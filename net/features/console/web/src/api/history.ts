// The versions of a key, across its deletions.
import type { Bytes } from '../values/bytes';
import { currentRevision, getKey, getPrevious } from './keys';
import { keyRange } from './ranges';
import { Code, hasCode } from './transport';
import { replay, replayKey } from './watch';

export interface Version {
  modified: number;
  /** 0 for a delete. */
  version: number;
}

export interface History {
  /** Newest first. */
  versions: Version[];
  end: 'created' | 'compacted' | 'more';
}

/** The key at a revision, and the revision at which that can be read. A compaction keeps each key's last version, but not its revision. */
export async function getVersion(key: Bytes, revision: number, signal: AbortSignal) {
  try {
    return { kv: await getKey(key, { revision }), readAt: revision };
  } catch (error) {
    if (!hasCode(error, Code.OutOfRange) || !/compacted/.test((error as Error).message)) throw error;
    // Only a canceled watch reports the compact revision.
    const readAt = await replay(keyRange(key), revision, revision, () => undefined, signal);
    const kv = readAt && (await getKey(key, { revision: readAt }));
    if (!kv || kv.modified > revision) throw error;
    return { kv, readAt };
  }
}

/** Up to `limit` versions since the key was last created. */
export async function getHistory(key: Bytes, limit: number): Promise<History> {
  const newest = await getKey(key, { keys_only: true });
  if (!newest) return { versions: [], end: 'created' };
  const versions = [newest];
  for (let last = newest; last.version > 1;) {
    if (versions.length >= limit) return { versions, end: 'more' };
    const previous = await getPrevious(last, true);
    if (!previous) return { versions, end: 'compacted' };
    versions.push((last = previous));
  }
  return { versions, end: 'created' };
}

/** Up to `limit` versions before the revision `until`. A read cannot find a delete, so this replays the history, which is slower. */
export async function getEarlierHistory(key: Bytes, until: number, limit: number, signal: AbortSignal): Promise<History> {
  const versions: Version[] = [];
  let hasMore = false;
  const isCompacted = await replayKey(
    key,
    until < Infinity ? until : (await currentRevision(keyRange(key))) + 1,
    ({ kv }) => {
      versions.unshift({ modified: Number(kv.mod_revision), version: Number(kv.version ?? 0) });
      if (versions.splice(limit).length) hasMore = true;
    },
    signal,
  );
  return { versions, end: hasMore ? 'more' : isCompacted ? 'compacted' : 'created' };
}
