// Keys and values are arbitrary bytes. They are held as strings with one character per byte, which compare in key order.

export type Bytes = string;

const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** Characters that are invisible, reorder text or control a terminal. */
const HIDDEN = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/u;

/** One well-formed multi-byte UTF-8 sequence, or any byte that is not plain printable ASCII. */
const SPECIAL = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^ -[\]-~]/g;

export const hexByte = (byte: string) => byte.charCodeAt(0).toString(16).padStart(2, '0');

export function toArray(bytes: Bytes): Uint8Array<ArrayBuffer> {
  const array = new Uint8Array(bytes.length);
  for (let index = 0; index < bytes.length; index++) array[index] = bytes.charCodeAt(index);
  return array;
}

export function fromText(text: string): Bytes {
  const array = new TextEncoder().encode(text);
  let bytes = '';
  for (let from = 0; from < array.length; from += 8192) bytes += String.fromCharCode(...array.subarray(from, from + 8192));
  return bytes;
}

/** Returns undefined for invalid UTF-8. */
export function toText(bytes: Bytes): string | undefined {
  try {
    return decoder.decode(toArray(bytes));
  } catch {
    return undefined;
  }
}

/** A reversible, printable form: hidden characters and invalid UTF-8 become \xNN, and a backslash is doubled. */
export function escapeBytes(bytes: Bytes): string {
  return bytes.replace(SPECIAL, (sequence) => {
    if (sequence === '\\') return '\\\\';
    const text = sequence.length > 1 ? toText(sequence) : undefined;
    return text && !HIDDEN.test(text) ? text : [...sequence].map((byte) => `\\x${hexByte(byte)}`).join('');
  });
}

/** The inverse of `escapeBytes`. */
export function unescapeBytes(text: string): Bytes {
  const unescape = (_: string, hex?: string) => (hex ? String.fromCharCode(parseInt(hex, 16)) : '\\');
  return fromText(text).replace(/\\\\|\\x([0-9a-fA-F]{2})/g, unescape);
}

/** Makes hidden characters visible in valid text. Tabs and line feeds are kept. */
export function visible(text: string): string {
  return text.replace(/(?![\t\n])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (character) =>
    character === '\r' ? '␍' : `\\u{${character.codePointAt(0)?.toString(16)}}`,
  );
}

/** The text of a value, unless it is invalid UTF-8 or holds control characters other than white space. */
export function plainText(bytes: Bytes): string | undefined {
  return /[^\t\n\r -\xff]/.test(bytes) ? undefined : toText(bytes);
}

/** The decoded size of base64 text. */
export const base64Size = (text: string) => (text.length / 4) * 3 - (text.endsWith('==') ? 2 : text.endsWith('=') ? 1 : 0);
