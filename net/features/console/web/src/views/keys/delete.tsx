// The dialogs that delete a key or a prefix.
import { type KeyValue, deleteKey, deletePrefix, readPages, readRange } from '../../api/keys';
import { keyRange, prefixRange, wireRange } from '../../api/ranges';
import { ApiError } from '../../api/transport';
import { MAX_BYTES, MAX_KEYS, changesOwnership } from '../../api/undo';
import { t } from '../../i18n';
import { formatCount, formatKeys } from '../../i18n/format';
import { KeyText } from '../../ui/controls';
import { Dialog } from '../../ui/dialog';
import { KeyList, usePreview } from '../../ui/key-list';
import { link, navigate } from '../../ui/router';
import { Await, Notice } from '../../ui/states';
import type { Bytes } from '../../values/bytes';
import { announceDelete } from './deleted';
import { conflictText } from './editor';

const MAX_LISTED_KEYS = 200_000;

/** Why the console's Undo could not bring these keys back, if it could not. */
function undoObstacle(kvs: KeyValue[]): string | undefined {
  if (kvs.some((earlier) => changesOwnership({ key: earlier.key, earlier })))
    return t('Undo in the console cannot restore Kubernetes objects that have owners. That needs reevectl undo.');
  if (kvs.some((kv) => kv.lease)) return t('Undo restores a key with a lease only on request, and only until the lease ends.');
}

function UndoOutlook({ obstacle }: { obstacle?: string }) {
  if (obstacle) return <Notice tone="warn">{obstacle}</Notice>;
  return <p class="muted">{t('Undo can restore this until the history is compacted.')}</p>;
}

function explainUnconfirmed(error: unknown): never {
  if (!(error instanceof ApiError && error.isDisconnected)) throw error;
  throw new Error(
    t('The cluster did not confirm this delete, but may have applied it. Close this dialog to check. Undo can revert it.'),
  );
}

export function DeleteKey({ kv }: { kv: KeyValue }) {
  const remove = async (signal: AbortSignal) => {
    const outcome = await deleteKey(kv, signal).catch(explainUnconfirmed);
    if (!outcome.succeeded) {
      const conflict = conflictText({ cause: outcome.current ? 'written' : 'deleted', current: outcome.current });
      throw new Error(`${conflict} ${t('Close this dialog to see the current state.')}`);
    }
    announceDelete({ range: keyRange(kv.key), revision: outcome.revision, count: 1 });
    navigate(link('keys', { prefix: kv.key.slice(0, kv.key.lastIndexOf('/') + 1) }));
  };
  return (
    <Dialog title={t('Delete this key?')} action={t('Delete')} danger onSubmit={remove}>
      <p>
        <KeyText bytes={kv.key} />
      </p>
      <UndoOutlook obstacle={undoObstacle([kv])} />
    </Dialog>
  );
}

/** All keys of a prefix at one revision. Their values are read only as far as Undo could restore them. */
async function previewDelete(prefix: Bytes, signal: AbortSignal) {
  const range = prefixRange(prefix);
  const { revision, count } = await readRange({ ...wireRange(range), count_only: true });
  if (count > MAX_LISTED_KEYS) {
    const limit = formatCount(MAX_LISTED_KEYS);
    throw new Error(t('The console deletes at most {limit} keys at once. Use a longer prefix, or reevectl del.', { limit }));
  }

  const keys: Bytes[] = [];
  for await (const page of readPages([range], { revision, keys_only: true }, signal)) keys.push(...page.map((kv) => kv.key));
  // The prefix "shop" also matches "shopping/a", which is easy to miss among the keys of the folder "shop/".
  const isInFolder = (key: Bytes) => key === prefix || key.startsWith(`${prefix}/`);
  const hasFolder = !prefix.endsWith('/') && keys.some(isInFolder);
  const listing = {
    revision,
    count,
    meant: hasFolder ? keys.filter(isInFolder) : keys,
    neighbors: hasFolder ? keys.filter((key) => !isInFolder(key)) : [],
  };

  const tooMuch = {
    ...listing,
    obstacle: t('This is too much data for Undo in the console. Only reevectl undo could restore it.'),
  };
  if (count > MAX_KEYS) return tooMuch;
  const kvs: KeyValue[] = [];
  for await (const page of readPages([range], { revision }, signal)) {
    kvs.push(...page);
    if (kvs.reduce((bytes, kv) => bytes + kv.value.length, 0) > MAX_BYTES) return tooMuch;
  }
  return { ...listing, obstacle: undoObstacle(kvs) };
}

export function DeletePrefix({ prefix }: { prefix: Bytes }) {
  const { loaded, review, renew } = usePreview((signal) => previewDelete(prefix, signal));
  const { revision = 0, count = 0 } = loaded.data ?? {};
  const remove = async (signal: AbortSignal) => {
    const deleted = await deletePrefix(prefix, revision, signal).catch(explainUnconfirmed);
    if (deleted) announceDelete({ range: prefixRange(prefix), ...deleted });
    else renew();
    return Boolean(deleted);
  };
  return (
    <Dialog
      title={t('Delete this prefix?')}
      action={count ? t('Delete {keys}', { keys: formatKeys(count) }) : t('Delete')}
      danger
      disabled={!count}
      review={review}
      onSubmit={remove}
    >
      <p>
        <KeyText bytes={prefix} />
      </p>
      {review && <Notice tone="warn">{t('Keys were added after the preview. Nothing was deleted. Review the new list.')}</Notice>}
      <Await loaded={loaded}>
        {({ meant, neighbors, obstacle }) => (
          <>
            <UndoOutlook obstacle={obstacle} />
            {neighbors.length > 0 && (
              <Notice tone="warn">
                {t('The prefix also matches keys outside its folder. To keep them, end it with a slash.')}
              </Notice>
            )}
            <KeyList title={t('These keys outside the folder will be deleted too')} keys={neighbors} />
            <KeyList title={t('These keys will be deleted')} keys={meant} />
          </>
        )}
      </Await>
    </Dialog>
  );
}
