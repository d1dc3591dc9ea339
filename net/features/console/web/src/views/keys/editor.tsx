// Creating and editing a key, and setting its TTL.
import { useMemo, useRef, useState } from 'preact/hooks';
import type { KeyValue } from '../../api/keys';
import { getLease } from '../../api/leases';
import { type Base, type Change, type Conflict, Saver, UnconfirmedSave } from '../../api/saving';
import { Code } from '../../api/transport';
import { t } from '../../i18n';
import { Diff } from '../../ui/code';
import { KeyText } from '../../ui/controls';
import { Dialog, Field, Select, TtlField, toast } from '../../ui/dialog';
import { useLoad } from '../../ui/load';
import { link, navigate } from '../../ui/router';
import { Notice } from '../../ui/states';
import { type Bytes, escapeBytes, unescapeBytes } from '../../values/bytes';
import { type Draft, type Encoding, asTypedBase64, fromDraft, invalidBase64, openDraft, toDraft } from '../../values/draft';
import { isSecret } from '../../values/kubernetes';

export function conflictText({ cause, current }: Omit<Conflict, 'key'>): string {
  const revision = current?.modified ?? 0;
  return {
    exists: t('A key with this name already exists. Choose another name, or overwrite it.'),
    written: t('Conflict: another client wrote this key in revision {revision}. Nothing was changed.', { revision }),
    deleted: t('Conflict: this key has been deleted. Nothing was changed.'),
    leaseEnded: t('The lease of this key has ended, which deleted the key. Nothing was changed.'),
  }[cause];
}

function useSave() {
  const [saver] = useState(() => new Saver());
  return (base: Base, change: Change, signal: AbortSignal) =>
    saver.save(base, change, signal).catch((error: unknown) => {
      if (!(error instanceof UnconfirmedSave)) throw error;
      throw new Error(
        error.reason.code === Code.Canceled
          ? t('Stopped. The key does not show this save, but it may still take effect if it had already reached the cluster.')
          : t('The cluster did not confirm this save. Your input is kept, and it is safe to save again.'),
      );
    });
}

function ConflictView({ conflict, mine, isRevealed }: { conflict: Conflict; mine?: Bytes; isRevealed: boolean }) {
  const { key, current } = conflict;
  return (
    <>
      <Notice tone="warn">{conflictText(conflict)}</Notice>
      {current && mine !== undefined && (isRevealed || !isSecret(key, current.value)) && (
        <div class="card preview">
          <h3>{t('Overwriting would make these changes')}</h3>
          <Diff before={current.value} after={mine} />
        </div>
      )}
    </>
  );
}

function EncodingSelect({ draft, onDraft }: { draft: Draft; onDraft: (draft: Draft) => void }) {
  const [note, setNote] = useState<{ about: Draft; text: string; previous?: Draft }>();
  const convert = (encoding: string) => {
    if (note?.about === draft && note.previous?.encoding === encoding) return onDraft(note.previous);
    const pasted = encoding === 'base64' && asTypedBase64(draft);
    if (pasted) {
      setNote({ about: pasted, text: t('Your input is read as Base64, and the decoded bytes are stored.'), previous: draft });
      return onDraft(pasted);
    }

    const value = fromDraft(draft);
    if (value === undefined) return setNote({ about: draft, text: invalidBase64() });
    const converted = toDraft(value, encoding as Encoding);
    const text = t('This value has bytes or line ends that the chosen encoding would change, so it is shown with escapes.');
    setNote(converted.encoding === encoding ? undefined : { about: converted, text });
    onDraft(converted);
  };
  const encodings: [Encoding, string][] = [
    ['text', t('Text')],
    ['crlf', t('Text with CRLF')],
    ['escaped', t('Text with escapes')],
    ['base64', 'Base64'],
  ];
  const escapes = draft.encoding === 'escaped' ? t('Type \\xNN for any byte and \\\\ for a backslash.') : undefined;
  const hint = note?.about === draft ? `${note.text} ${escapes ?? ''}` : escapes;
  return <Select label={t('Edit as')} value={draft.encoding} options={encodings} onValue={convert} hint={hint} />;
}

/** The stored version that the editor works on, with the input that it corresponds to. */
interface Opened {
  key?: Bytes;
  base: Base;
  value: Bytes;
  isOwnSave?: boolean;
}

/** Edits `kv`, or creates a key in `folder`. */
export function Editor({ kv, folder = '' }: { kv?: KeyValue; folder?: Bytes }) {
  const [opened, setOpened] = useState<Opened>({ key: kv?.key, base: kv, value: kv?.value ?? '' });
  const [name, setName] = useState(escapeBytes(folder));
  const [draft, setDraft] = useState(() => openDraft(opened.value));
  const [typedTtl, setTtl] = useState<string>();
  const [lastConflict, setConflict] = useState<Conflict>();
  const [isSaving, setSaving] = useState(false);
  const saveChange = useSave();
  const value = useMemo(() => fromDraft(draft), [draft]);
  const latestValue = Object.assign(useRef(value), { current: value });

  const key = opened.key ?? unescapeBytes(name);
  const conflict = lastConflict?.key === key ? lastConflict : undefined;
  // An ended lease no longer reports its TTL, so that is read in advance.
  const { lease } = opened.base ?? {};
  const formerTtl = useLoad<number>(lease, async (known) => known ?? (lease ? (await getLease(lease)).granted : 0)).data;
  const needsTtl = conflict?.cause === 'leaseEnded';
  const hasTtl = needsTtl || opened.key === undefined;
  const ttl = hasTtl ? (typedTtl ?? `${formerTtl || ''}`) : '';

  const save = async (signal: AbortSignal) => {
    if (value === undefined) throw new Error(invalidBase64());
    // Overwriting is a compare-and-swap too, against the revision that the conflict showed.
    const base = conflict ? conflict.current : opened.base;
    // Where the dialog has a TTL field, that alone decides the lease.
    const change = { key, value, lease: hasTtl ? undefined : (base ?? opened.base)?.lease, ttl: Number(ttl) };
    setSaving(true);
    const result = await saveChange(base, change, signal).finally(() => setSaving(false));
    setConflict(result.conflict);
    if (result.conflict) return false;

    if (!kv) navigate(link('keys', { key }));
    setOpened({ key, base: result.saved, value, isOwnSave: true });
    if (latestValue.current !== value) return false;
    toast(t('Saved'));
  };

  const overwrite = conflict?.current
    ? { action: t('Overwrite'), label: t('Replace the stored value') }
    : { action: t('Create again'), label: t('Bring the key back') };
  return (
    <Dialog
      wide
      title={opened.key === undefined ? t('New key') : t('Edit key')}
      action={conflict ? overwrite.action : t('Save')}
      danger={Boolean(conflict)}
      review={conflict && { of: conflict, label: overwrite.label }}
      hasDraft={value !== opened.value || (opened.key === undefined && (key !== folder || Boolean(ttl)))}
      onSubmit={save}
    >
      {opened.key === undefined ? (
        <Field
          label={t('Key')}
          class="key"
          required
          readOnly={isSaving}
          value={name}
          onValue={setName}
          hint={t('Type \\xNN for any byte and \\\\ for a backslash.')}
        />
      ) : (
        <p>
          <KeyText bytes={key} />
        </p>
      )}
      <div class="field">
        <label for="value">{t('Value')}</label>
        <textarea
          id="value"
          rows={conflict ? 6 : 14}
          spellcheck={false}
          value={draft.text}
          onInput={(event) => setDraft({ ...draft, text: event.currentTarget.value, isTyped: true })}
        />
      </div>
      <div class="field-row">
        <EncodingSelect draft={draft} onDraft={setDraft} />
        {hasTtl && <TtlField required={needsTtl} readOnly={isSaving} value={ttl} onValue={setTtl} />}
      </div>
      {conflict && <ConflictView conflict={conflict} mine={value} isRevealed={Boolean(kv && isSecret(key, kv.value))} />}
      {!conflict && opened.isOwnSave && (
        <Notice>{t('Saved, but without what you typed during the save. Save again to store it.')}</Notice>
      )}
    </Dialog>
  );
}

export function SetTtl({ kv }: { kv: KeyValue }) {
  const [ttl, setTtl] = useState('');
  const saveChange = useSave();
  const save = async (signal: AbortSignal) => {
    const { conflict } = await saveChange(kv, { key: kv.key, value: kv.value, ttl: Number(ttl) }, signal);
    if (conflict) throw new Error(`${conflictText(conflict)} ${t('Close this dialog to see the current state.')}`);
    toast(t('Saved'));
  };
  const removes = Boolean(kv.lease && !ttl);
  return (
    <Dialog title={t('Set TTL')} action={removes ? t('Remove TTL') : t('Save')} danger={removes} onSubmit={save}>
      <p>
        <KeyText bytes={kv.key} />
      </p>
      <TtlField
        value={ttl}
        onValue={setTtl}
        required={!kv.lease}
        hint={t('The key is attached to a new lease and deleted when it expires.')}
      />
    </Dialog>
  );
}
