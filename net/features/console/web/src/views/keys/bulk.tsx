// Operations on many keys: delete a prefix, export and import.
import { useState } from 'preact/hooks';
import { deletePrefix, readRange } from '../../api/keys';
import { prefixRange, wireRange } from '../../api/ranges';
import { type ImportLine, exportPrefix, importLines, parseImport } from '../../api/transfer';
import { t } from '../../i18n';
import { formatCount, formatKeys } from '../../i18n/format';
import { KeyText, Progress, download } from '../../ui/controls';
import { Dialog, toast } from '../../ui/dialog';
import { useLoad } from '../../ui/load';
import { Await, Notice } from '../../ui/states';
import type { Bytes } from '../../values/bytes';
import { announceDelete } from './deleted';

export const PREVIEW_KEYS = 100;

function Preview({ title, keys, total }: { title: string; keys: Bytes[]; total: number }) {
  return (
    <div class="card preview">
      <h3>{title}</h3>
      <ul>
        {keys.map((key) => (
          <li>
            <KeyText bytes={key} />
          </li>
        ))}
      </ul>
      {total > keys.length && <p class="more">{t('and {count} more', { count: formatCount(total - keys.length) })}</p>}
    </div>
  );
}

export function DeletePrefix({ prefix }: { prefix: Bytes }) {
  const loaded = useLoad(prefix, () => readRange({ ...wireRange(prefixRange(prefix)), keys_only: true, limit: PREVIEW_KEYS }));
  const [outdated, setOutdated] = useState<number>();
  const { revision = 0, count = 0 } = loaded.data ?? {};
  const remove = async () => {
    const deleted = await deletePrefix(prefix, revision);
    if (deleted) announceDelete({ range: prefixRange(prefix), ...deleted });
    else setOutdated(revision);
    return Boolean(deleted);
  };
  return (
    <Dialog
      title={t('Delete this prefix?')}
      action={t('Delete {keys}', { keys: formatKeys(count) })}
      danger
      disabled={!count || outdated === revision}
      onSubmit={remove}
    >
      <p>
        <KeyText bytes={prefix} />
      </p>
      {outdated !== undefined && (
        <Notice tone="warn">{t('Keys were added after the preview. Nothing was deleted. Review the new list.')}</Notice>
      )}
      <Await loaded={loaded}>
        {({ kvs }) => <Preview title={t('These keys will be deleted')} keys={kvs.map((kv) => kv.key)} total={count} />}
      </Await>
    </Dialog>
  );
}

export function Export({ prefix, total }: { prefix: Bytes; total: number }) {
  const [done, setDone] = useState<number>();
  const run = async (signal: AbortSignal) => download('export.jsonl', await exportPrefix(prefix, setDone, signal));
  return (
    <Dialog title={t('Export {keys}', { keys: formatKeys(total) })} action={t('Export')} onSubmit={run}>
      <p>
        {t(
          'Downloads the keys of one revision as JSON Lines, the format of reevectl import. Secrets are not masked in the file.',
        )}
      </p>
      <Progress done={done} total={total} />
    </Dialog>
  );
}

export function Import() {
  const [{ lines = [], error }, setParsed] = useState<{ lines?: ImportLine[]; error?: string }>({});
  const [overwrite, setOverwrite] = useState(false);
  const [done, setDone] = useState<number>();
  const choose = async (file?: File) => {
    try {
      setParsed({ lines: file && (await parseImport(file)) });
    } catch (failure) {
      setParsed({ error: (failure as Error).message });
    }
  };
  const run = async (signal: AbortSignal) => {
    const written = await importLines(lines, overwrite, setDone, signal);
    toast(
      t('{written} written, {skipped} skipped', { written: formatCount(written), skipped: formatCount(lines.length - written) }),
    );
  };
  return (
    <Dialog title={t('Import keys')} action={t('Import')} disabled={!lines.length} onSubmit={run}>
      <div class="field">
        <label for="file">{t('JSON Lines file, as written by an export')}</label>
        <input id="file" type="file" onChange={(event) => void choose(event.currentTarget.files?.[0])} />
      </div>
      <label class="checkbox">
        <input type="checkbox" checked={overwrite} onChange={() => setOverwrite(!overwrite)} />
        {t('Overwrite existing keys')}
      </label>
      {error && <Notice tone="bad">{error}</Notice>}
      {lines.length > 0 && (
        <Preview
          title={formatKeys(lines.length)}
          keys={lines.slice(0, PREVIEW_KEYS).map((line) => line.key)}
          total={lines.length}
        />
      )}
      <Progress done={done} total={lines.length} />
    </Dialog>
  );
}
