// The dialog that reverts some revisions of a key or a prefix, or puts it back to an earlier time or revision.
import { useMemo, useState } from 'preact/hooks';
import type { Burst } from '../../api/bursts';
import { type Changes, recentChanges } from '../../api/changes';
import { explain } from '../../api/errors';
import { UndoError, revisionAt } from '../../api/journal';
import type { Range } from '../../api/ranges';
import { Restoration } from '../../api/restore';
import { formatRevisions } from '../../api/revisions';
import { type Plan, type Step, changesOwnership, planRevert, planRewind } from '../../api/undo';
import { t } from '../../i18n';
import { formatChanges, formatKeys, formatTime } from '../../i18n/format';
import { Progress } from '../../ui/controls';
import { Dialog, Field, Select, openDialog, toast } from '../../ui/dialog';
import { useLoad } from '../../ui/load';
import { Await, Notice } from '../../ui/states';
import { escapeBytes } from '../../values/bytes';
import { UndoPreview } from './undo-preview';

const SHOWN_FAILURES = 3;
const OFFERED_CHANGES = 50;

/** The text of one of the dialog's fields. */
interface Target {
  revisions?: string;
  time?: string;
  revision?: string;
}

async function plan(range: Range, { revisions, time, revision }: Target, signal: AbortSignal): Promise<Plan | null> {
  if (revisions) return planRevert(range, revisions, signal);
  if (time) return planRewind(range, await revisionAt(new Date(time).getTime()), signal);
  return Number(revision) >= 1 ? planRewind(range, Number(revision), signal) : null;
}

const describe = (burst: Burst) =>
  [burst.time && formatTime(burst.time), burst.user, formatChanges(burst)].filter(Boolean).join(' · ');

function TargetFields({ target, bursts, onTarget }: { target: Target; bursts: Burst[]; onTarget: (target: Target) => void }) {
  const options = bursts.slice(0, OFFERED_CHANGES).map((burst): [string, string] => [burst.revisions, describe(burst)]);
  const revert = (revisions: string) => onTarget({ revisions });
  return (
    <>
      <div class="field-row">
        {options.length > 0 && (
          <Select label={t('Revert this change')} value={target.revisions ?? ''} options={options} onValue={revert} />
        )}
        <Field label={t('Revisions to revert')} value={target.revisions ?? ''} onValue={revert} />
      </div>
      <div class="field-row">
        <Field
          label={t('Go back to this time')}
          type="datetime-local"
          step={1}
          value={target.time ?? ''}
          onValue={(time) => onTarget({ time })}
        />
        <Field
          label={t('Or to this revision')}
          type="number"
          min={1}
          value={target.revision ?? ''}
          onValue={(revision) => onTarget({ revision })}
        />
      </div>
    </>
  );
}

/** How many keys the steps write, and how many they delete because the keys did not exist earlier. */
function countSteps(steps: Step[]) {
  const deletes = steps.filter((step) => !step.earlier).length;
  return { puts: steps.length - deletes, deletes };
}

function actionLabel(steps: Step[]) {
  const { puts, deletes } = countSteps(steps);
  if (!deletes) return t('Restore {keys}', { keys: formatKeys(puts) });
  if (!puts) return t('Delete {keys}', { keys: formatKeys(deletes) });
  return t('Restore {restored} and delete {deleted}', { restored: formatKeys(puts), deleted: formatKeys(deletes) });
}

function outcome({ restored }: Restoration) {
  const { puts, deletes } = countSteps([...restored.values()]);
  const sentences = [
    (puts || !deletes) && t('Restored {keys}.', { keys: formatKeys(puts) }),
    deletes && t('Deleted {keys}.', { keys: formatKeys(deletes) }),
  ];
  return sentences.filter(Boolean).join(' ');
}

function interruption(restoration: Restoration, reason: string) {
  const { unconfirmed } = restoration;
  const state = t('{reason} {outcome} Another attempt continues with the rest.', { reason, outcome: outcome(restoration) });
  const doubt =
    unconfirmed.size &&
    t('The write of {keys} had no response, and may have been applied.', { keys: formatKeys(unconfirmed.size) });
  return new Error([state, doubt].filter(Boolean).join(' '));
}

/** Announces the result, and offers to undo it. Throws if keys were not restored. */
function conclude(range: Range, restoration: Restoration, kept: number) {
  const { restored, failures, revisions } = restoration;
  const own = formatRevisions(revisions);
  const summary = [outcome(restoration), kept && t('Kept {keys} that a later write changed.', { keys: formatKeys(kept) })];
  const undo = { label: t('Undo'), run: () => openDialog(<Undo range={range} given={{ revisions: own }} />) };
  if (restored.size) toast(summary.filter(Boolean).join(' '), own ? undo : undefined);

  const reasons = [...failures].slice(0, SHOWN_FAILURES).map(([key, reason]) => `${escapeBytes(key)}: ${reason}`);
  if (failures.size) throw new Error([t('Not restored: {keys}.', { keys: formatKeys(failures.size) }), ...reasons].join(' '));
}

interface UndoProps {
  range: Range;
  /** Without it, the dialog offers the latest change. */
  given?: Target;
  /** The user has already asked for this undo. It starts by itself, unless it would overwrite or skip something. */
  isRequested?: boolean;
  /** Names `given`, which the user then cannot change. */
  title?: string;
}

export function Undo({ range, given, isRequested, title }: UndoProps) {
  const [chosen, setChosen] = useState(given);
  const [restoresLeases, setRestoresLeases] = useState(false);
  const [progress, setProgress] = useState<{ done: number; total: number }>();
  // The list must not change by itself, because its first entry is the default.
  const recent = useLoad<Changes | null>(range, async (shown, signal) =>
    given ? null : (shown ?? recentChanges(range, signal)),
  );
  const bursts = recent.data?.bursts ?? [];
  const target = chosen ?? { revisions: bursts[0]?.revisions };
  const identity = JSON.stringify(target);
  const loaded = useLoad<Plan | null>(identity, (_, signal) => plan(range, target, signal));
  const restoration = useMemo(() => new Restoration(range), [identity]);

  const found = loaded.error ? null : loaded.data;
  const steps = found ? [...found.steps, ...(restoresLeases ? found.liveLeases : [])] : [];
  const destroys = steps.some((step) => step.current);
  const skips = Boolean(found?.liveLeases.length || found?.endedLeases.length);
  // The plan is renewed after an interruption. A rewind then includes values that the user has not seen.
  const firstPreview = useMemo(() => found?.previewedAt ?? 0, [identity, Boolean(loaded.data)]);
  const newest = Math.max(0, ...steps.map((step) => step.current?.modified ?? 0));
  const review = newest > firstPreview ? { of: newest, label: t('I have reviewed the new list') } : undefined;
  const undo = async (signal: AbortSignal) => {
    const report = (done: number) => setProgress({ done, total: steps.length });
    report(0);
    await restoration
      .run(steps, found?.previewedAt ?? 0, report, signal)
      .catch((error: unknown) => {
        throw interruption(restoration, error === signal.reason ? t('Stopped.') : explain(error));
      })
      .finally(() => setProgress(undefined));
    conclude(range, restoration, found?.kept.length ?? 0);
  };

  return (
    <Dialog
      title={title ?? t('Undo')}
      action={actionLabel(steps)}
      wide
      danger={destroys}
      disabled={!steps.length || steps.some(changesOwnership)}
      review={review}
      startsItself={isRequested && chosen === given && !destroys && !skips}
      status={progress && <Progress {...progress} />}
      onSubmit={undo}
    >
      {!title && <TargetFields target={target} bursts={bursts} onTarget={setChosen} />}
      {Boolean(found?.liveLeases.length) && (
        <label class="checkbox">
          <input type="checkbox" checked={restoresLeases} onChange={(event) => setRestoresLeases(event.currentTarget.checked)} />
          {t('Also restore keys with a live lease, which clients may hold as locks')}
        </label>
      )}
      {!chosen && <Await loaded={recent}>{() => !bursts.length && <Notice>{t('No recent changes')}</Notice>}</Await>}
      {loaded.error instanceof UndoError ? (
        <Notice tone="warn">{loaded.error.message}</Notice>
      ) : (
        <Await loaded={loaded}>
          {(each) => each && <UndoPreview plan={each} steps={steps} restoresLeases={restoresLeases} />}
        </Await>
      )}
    </Dialog>
  );
}
