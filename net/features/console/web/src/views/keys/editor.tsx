// Creating and editing a key, and setting its TTL.
import { useState } from 'preact/hooks';
import { type KeyValue, saveKey } from '../../api/keys';
import { t } from '../../i18n';
import { Diff } from '../../ui/code';
import { KeyText } from '../../ui/controls';
import { Dialog, Field, Select, TtlField, toast } from '../../ui/dialog';
import { link, navigate } from '../../ui/router';
import { Notice } from '../../ui/states';
import { type Bytes, escapeBytes, fromText, plainText, unescapeBytes } from '../../values/bytes';
import { isSecret } from '../../values/kubernetes';

/** A text area turns every line ending into LF, so CRLF is an encoding of its own, and mixed endings need base64. */
interface Draft {
  encoding: string;
  text: string;
}

function toDraft(value: Bytes): Draft {
  const text = plainText(value);
  if (text !== undefined && !text.includes('\r')) return { encoding: 'text', text };
  if (text !== undefined && !/\r(?!\n)|(?<!\r)\n/.test(text)) return { encoding: 'crlf', text: text.replaceAll('\r', '') };
  return { encoding: 'base64', text: btoa(value) };
}

function fromDraft({ encoding, text }: Draft): Bytes {
  if (encoding !== 'base64') return fromText(encoding === 'crlf' ? text.replaceAll('\n', '\r\n') : text);
  try {
    return atob(text);
  } catch {
    throw new Error(t('The value is not valid base64.'));
  }
}

export function conflictText(current?: KeyValue): string {
  if (!current) return t('Conflict: another client deleted this key. Nothing was changed.');
  return t('Conflict: another client wrote this key in revision {revision}. Nothing was changed.', {
    revision: current.modified,
  });
}

interface Conflict {
  key: Bytes;
  current?: KeyValue;
  mine: Bytes;
}

function ConflictView({ conflict: { key, current, mine }, isRevealed }: { conflict: Conflict; isRevealed: boolean }) {
  return (
    <>
      <Notice tone="warn">{conflictText(current)}</Notice>
      {current && (isRevealed || !isSecret(key, current.value)) && (
        <div class="card preview">
          <h3>{t('Overwriting would make these changes')}</h3>
          <Diff before={current.value} after={mine} />
        </div>
      )}
    </>
  );
}

/** Edits `kv`, or creates a key in `folder`. */
export function Editor({ kv, folder = '' }: { kv?: KeyValue; folder?: Bytes }) {
  const [name, setName] = useState(escapeBytes(folder));
  const [draft, setDraft] = useState(() => toDraft(kv?.value ?? ''));
  const [ttl, setTtl] = useState('');
  const [lastConflict, setConflict] = useState<Conflict>();
  const key = kv?.key ?? unescapeBytes(name);
  const conflict = lastConflict?.key === key ? lastConflict : undefined;
  const save = async () => {
    // Overwriting is a compare-and-swap too, against the revision that the conflict showed.
    const [base, value] = [conflict ? conflict.current : kv, fromDraft(draft)];
    const outcome = await saveKey(key, base?.modified ?? 0, { value, lease: base?.lease, ttl: Number(ttl) });
    if (outcome.succeeded) {
      toast(t('Saved'));
      if (!kv) navigate(link('keys', { key }));
    } else {
      setConflict({ key, current: outcome.current, mine: value });
    }
    return outcome.succeeded;
  };
  const encodings: [string, string][] = [
    ['text', t('Text')],
    ['crlf', t('Text with CRLF')],
    ['base64', 'Base64'],
  ];
  return (
    <Dialog
      wide
      title={kv ? t('Edit key') : t('New key')}
      action={conflict ? t('Overwrite') : t('Save')}
      danger={Boolean(conflict)}
      onSubmit={save}
    >
      {kv ? (
        <p>
          <KeyText bytes={key} />
        </p>
      ) : (
        <Field
          label={t('Key')}
          class="key"
          required
          value={name}
          onValue={setName}
          hint={t('Type \\xNN for any byte and \\\\ for a backslash.')}
        />
      )}
      <div class="field">
        <label for="value">{t('Value')}</label>
        <textarea
          id="value"
          rows={conflict ? 6 : 14}
          spellcheck={false}
          value={draft.text}
          onInput={(event) => setDraft({ ...draft, text: event.currentTarget.value })}
        />
      </div>
      <div class="field-row">
        <Select
          label={t('Interpret as')}
          value={draft.encoding}
          options={encodings}
          onValue={(encoding) => setDraft({ ...draft, encoding })}
        />
        {!kv && <TtlField value={ttl} onValue={setTtl} />}
      </div>
      {conflict && <ConflictView conflict={conflict} isRevealed={Boolean(kv && isSecret(key, kv.value))} />}
    </Dialog>
  );
}

export function SetTtl({ kv }: { kv: KeyValue }) {
  const [ttl, setTtl] = useState('');
  const save = async () => {
    const outcome = await saveKey(kv.key, kv.modified, { value: kv.value, ttl: Number(ttl) });
    if (!outcome.succeeded) throw new Error(conflictText(outcome.current));
    toast(t('Saved'));
  };
  return (
    <Dialog title={t('Set TTL')} action={kv.lease && !ttl ? t('Remove TTL') : t('Save')} onSubmit={save}>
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
