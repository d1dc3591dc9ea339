// A value as the text of an editor. Each encoding represents the same bytes, so switching between them changes nothing.
import { t } from '../i18n';
import { type Bytes, escapeBytes, fromText, plainText, unescapeBytes } from './bytes';

/** A text area turns every line ending into LF, so CRLF is an encoding of its own, and mixed endings need escapes. */
export type Encoding = 'text' | 'crlf' | 'escaped' | 'base64';

export interface Draft {
  encoding: Encoding;
  text: string;
  /** The user has changed the text since it was last converted. */
  isTyped?: boolean;
}

const escapeLine = (line: Bytes) => line.split('\t').map(escapeBytes).join('\t');

function encode(value: Bytes, encoding: Encoding): string | undefined {
  if (encoding === 'base64') return btoa(value);
  if (encoding === 'escaped') return value.split('\n').map(escapeLine).join('\n');
  const text = plainText(value)?.replaceAll('\r', '');
  return text !== undefined && fromDraft({ encoding, text }) === value ? text : undefined;
}

/** The value in the first of these encodings that keeps every byte. Escapes can represent any value. */
export function toDraft(value: Bytes, ...encodings: Encoding[]): Draft {
  const [encoding = 'escaped', ...others] = encodings;
  const text = encode(value, encoding);
  return text === undefined ? toDraft(value, ...others) : { encoding, text };
}

export const openDraft = (value: Bytes) =>
  plainText(value) === undefined ? toDraft(value, 'base64') : toDraft(value, 'text', 'crlf');

/** Undefined for invalid base64. */
export function fromDraft({ encoding, text }: Draft): Bytes | undefined {
  if (encoding === 'escaped') return unescapeBytes(text);
  if (encoding !== 'base64') return fromText(encoding === 'crlf' ? text.replaceAll('\n', '\r\n') : text);
  try {
    return atob(text);
  } catch {
    return undefined;
  }
}

/** The same text as base64, if the user has entered valid base64 before choosing that encoding. */
export function asTypedBase64({ text, isTyped }: Draft): Draft | undefined {
  const draft: Draft = { encoding: 'base64', text };
  return isTyped && /^[^ \t]+$/.test(text.trim()) && fromDraft(draft) !== undefined ? draft : undefined;
}

export const invalidBase64 = () => t('The value is not valid base64. Correct it, or clear it and choose another encoding.');
