// The dialog that puts a key or a prefix back to an earlier time or revision.
import { useState } from 'preact/hooks';
import type { Range } from '../../api/ranges';
import { type Plan, applyUndo, planUndo, revisionAt } from '../../api/undo';
import { t } from '../../i18n';
import { formatKeys } from '../../i18n/format';
import { Dialog, Field, toast } from '../../ui/dialog';
import { useLoad } from '../../ui/load';
import { Await, Notice } from '../../ui/states';
import { PREVIEW_KEYS, Preview } from './bulk';

function Changes({ plan: { steps, skipped, revision, previewedAt } }: { plan: Plan }) {
  const groups = [
    [t('Will be created'), steps.filter((step) => !step.current).map((step) => step.key)],
    [t('Will be changed'), steps.filter((step) => step.current && step.earlier).map((step) => step.key)],
    [t('Will be deleted'), steps.filter((step) => !step.earlier).map((step) => step.key)],
    [t('Skipped, because the lease has ended'), skipped],
  ] as const;
  return (
    <>
      {groups.map(
        ([title, keys]) => keys.length > 0 && <Preview title={title} keys={keys.slice(0, PREVIEW_KEYS)} total={keys.length} />,
      )}
      <Notice>
        {steps.length
          ? t('This goes back to revision {revision}. To revert it, undo to revision {previewedAt}.', { revision, previewedAt })
          : t('There is nothing to undo.')}
      </Notice>
    </>
  );
}

export function Undo({ range, revision = '' }: { range: Range; revision?: string }) {
  const [target, setTarget] = useState({ time: '', revision });
  const loaded = useLoad<Plan | null>(target, async () => {
    if (target.time) return planUndo(range, await revisionAt(new Date(target.time).getTime()));
    return Number(target.revision) >= 1 ? planUndo(range, Number(target.revision)) : null;
  });
  const plan = loaded.data;
  const undo = async (signal: AbortSignal) => {
    const conflicts = plan ? await applyUndo(plan, signal) : 0;
    if (conflicts) throw new Error(t('Changed after the preview and left alone: {keys}', { keys: formatKeys(conflicts) }));
    toast(t('Restored'));
  };
  return (
    <Dialog
      title={t('Undo')}
      action={t('Restore {keys}', { keys: formatKeys(plan?.steps.length ?? 0) })}
      disabled={!plan?.steps.length}
      onSubmit={undo}
    >
      <Field
        label={t('Go back to this time')}
        type="datetime-local"
        step={1}
        value={target.time}
        onValue={(time) => setTarget({ time, revision: '' })}
      />
      <Field
        label={t('Or to this revision')}
        type="number"
        min={1}
        value={target.revision}
        onValue={(text) => setTarget({ time: '', revision: text })}
      />
      <Await loaded={loaded}>{(found) => found && <Changes plan={found} />}</Await>
    </Dialog>
  );
}
