// What an undo will do.
import { useState } from 'preact/hooks';
import { type Plan, type Step, changesOwnership } from '../../api/undo';
import { t } from '../../i18n';
import { formatCount, formatTime } from '../../i18n/format';
import { Diff } from '../../ui/code';
import { KeyText } from '../../ui/controls';
import { KeyList } from '../../ui/key-list';
import { Notice } from '../../ui/states';
import { escapeBytes, plainText, visible } from '../../values/bytes';
import { MASK, isSecret } from '../../values/kubernetes';

/** The other keys of a group are listed without their values. */
const DETAILED_KEYS = 100;
const EXCERPT_CHARACTERS = 60;

const isMasked = ({ key, earlier, current }: Step) => [earlier, current].some((kv) => kv && isSecret(key, kv.value));

function excerpt(step: Step): string {
  if (isMasked(step)) return MASK;
  const shorten = (value: string) => {
    const text = plainText(value)?.slice(0, EXCERPT_CHARACTERS + 1) ?? escapeBytes(value.slice(0, EXCERPT_CHARACTERS + 1));
    return text.length > EXCERPT_CHARACTERS ? `${visible(text.slice(0, EXCERPT_CHARACTERS))}…` : visible(text) || '""';
  };
  return [step.current, step.earlier].flatMap((kv) => (kv ? [shorten(kv.value)] : [])).join(' → ');
}

function Row({ step, note, isFirstOpen }: { step: Step; note?: string; isFirstOpen: boolean }) {
  const [isOpen, setOpen] = useState(isFirstOpen);
  return (
    <details open={isOpen} onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>
        <KeyText bytes={step.key} />
        <code class="muted">{excerpt(step)}</code>
        {note && <small class="muted">{note}</small>}
      </summary>
      {isOpen && !isMasked(step) && <Diff before={step.current?.value ?? ''} after={step.earlier?.value ?? ''} />}
    </details>
  );
}

function Summary({ plan, steps }: { plan: Plan; steps: Step[] }) {
  if (steps.some(changesOwnership)) {
    return (
      <Notice tone="warn">
        {t('Kubernetes could delete objects after this undo. Use reevectl undo, which checks their owners:')}{' '}
        <code>{plan.flag}</code>
      </Notice>
    );
  }
  if (!steps.length && plan.endedLeases.length) {
    return (
      <Notice tone="warn">
        {t('reevectl undo can restore these keys without their leases:')} <code>{plan.flag} --expired-leases=detach</code>
      </Notice>
    );
  }
  if (!steps.length && plan.liveLeases.length) return null;
  if (!steps.length) return <Notice>{t('There is nothing to undo.')}</Notice>;
  if (plan.isRewind) {
    if (!steps.some((step) => step.current)) return null;
    return <Notice tone="warn">{t('Going back also destroys later writes. To keep them, revert only the mistake.')}</Notice>;
  }

  const users = new Set([...plan.authors.values()].map(({ user }) => user));
  const unknown = plan.authors.size > 1 ? t('unknown users, who may be several') : t('an unknown user');
  const names = [...users].map((user) => user ?? unknown).join(', ');
  return <Notice>{t('This reverts the writes of {names}, and keeps later writes.', { names })}</Notice>;
}

export function UndoPreview({ plan, steps, restoresLeases }: { plan: Plan; steps: Step[]; restoresLeases: boolean }) {
  const newestFirst = steps.toSorted((a, b) => (b.current?.modified ?? 0) - (a.current?.modified ?? 0));
  const created = steps.filter((step) => !step.current);
  const changed = newestFirst.filter((step) => step.current && step.earlier);
  const deleted = newestFirst.filter((step) => !step.earlier);
  const groups = [
    [t('Will be changed'), changed],
    [t('Will be deleted'), deleted],
    [t('Kept, because a later write changed them'), plan.kept],
    [t('Will be created'), created],
    [t('Skipped, because of a live lease'), restoresLeases ? [] : plan.liveLeases],
    [t('Skipped, because the lease has ended'), plan.endedLeases],
  ] as const;
  const counts = { created: created.length, changed: changed.length, deleted: deleted.length, unchanged: plan.unchanged };

  const written = ({ current }: Step) => {
    if (!current) return undefined;
    const { time, user } = plan.authors.get(current.modified) ?? {};
    return [t('Revision {revision}', { revision: current.modified }), time && formatTime(time), user].filter(Boolean).join(' · ');
  };
  return (
    <>
      <Summary plan={plan} steps={steps} />
      <p>{t('{created} to create, {changed} to change, {deleted} to delete, {unchanged} unchanged', counts)}</p>
      {groups.map(([title, group]) =>
        group === plan.kept ? (
          <KeyList key={title} title={title} keys={group.map(({ key }) => key)} />
        ) : (
          group.length > 0 && (
            <div class="card preview" key={title}>
              <h3>{`${title} (${formatCount(group.length)})`}</h3>
              {group.slice(0, DETAILED_KEYS).map((step) => (
                <Row key={step.key} step={step} note={written(step)} isFirstOpen={steps.length === 1 && steps[0] === step} />
              ))}
              <KeyList title={t('Other keys')} keys={group.slice(DETAILED_KEYS).map(({ key }) => key)} />
            </div>
          )
        ),
      )}
    </>
  );
}
