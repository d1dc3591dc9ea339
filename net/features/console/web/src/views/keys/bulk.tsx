// Export and import.
import { useMemo, useState } from 'preact/hooks';
import { explain } from '../../api/errors';
import { Importer } from '../../api/import';
import { type ImportLine, exportPrefix, parseImport } from '../../api/transfer';
import { t } from '../../i18n';
import { formatCount, formatKeys } from '../../i18n/format';
import { Progress, download } from '../../ui/controls';
import { Dialog, toast } from '../../ui/dialog';
import { KeyList } from '../../ui/key-list';
import { Notice } from '../../ui/states';
import type { Bytes } from '../../values/bytes';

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

function importSummary({ done, written, leaseless }: Importer): string {
  const counts = t('{written} written, {skipped} skipped', {
    written: formatCount(written),
    skipped: formatCount(done - written),
  });
  return leaseless ? t('{counts} ({count} whose lease has ended)', { counts, count: formatCount(leaseless) }) : counts;
}

export function Import() {
  const [{ lines, error }, setParsed] = useState<{ lines?: ImportLine[]; error?: string }>({});
  const [overwrite, setOverwrite] = useState(false);
  const importer = useMemo(() => new Importer(lines ?? [], overwrite), [lines, overwrite]);
  const keys = useMemo(() => lines?.map((line) => line.key) ?? [], [lines]);
  const [, setDone] = useState(0);
  const choose = async (input: HTMLInputElement) => {
    const [file] = input.files ?? [];
    try {
      setParsed({ lines: file && (await parseImport(file)) });
    } catch (failure) {
      setParsed({ error: explain(failure) });
      // Otherwise choosing the corrected file would not count as a change.
      input.value = '';
    }
  };
  const run = async (signal: AbortSignal) => {
    await importer.run(setDone, signal).catch((failure: unknown) => {
      const reason = failure === signal.reason ? t('Stopped.') : explain(failure);
      throw new Error(t('{reason} So far: {counts}. Import continues from there.', { reason, counts: importSummary(importer) }));
    });
    toast(importSummary(importer));
  };
  return (
    <Dialog title={t('Import keys')} action={t('Import')} danger={overwrite} disabled={!keys.length} onSubmit={run}>
      <div class="field">
        <label for="file">{t('JSON Lines file, as written by an export')}</label>
        <input id="file" type="file" onChange={(event) => void choose(event.currentTarget)} />
      </div>
      <label class="checkbox">
        <input type="checkbox" checked={overwrite} onChange={() => setOverwrite(!overwrite)} />
        {t('Overwrite existing keys')}
      </label>
      {error && <Notice tone="bad">{error}</Notice>}
      <KeyList
        title={
          overwrite ? t('These keys will be written, replacing their values') : t('These keys will be created, unless they exist')
        }
        keys={keys}
      />
      <Progress done={importer.done || undefined} total={keys.length} />
    </Dialog>
  );
}
