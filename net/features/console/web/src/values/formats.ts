// Detects the format of a value and renders it as text.
import { type Bytes, escapeBytes, hexByte, plainText, toText, visible } from './bytes';
import { type Schema, decodeObject, readEnvelope, treeText } from './kubernetes';

export type Format = 'kubernetes' | 'json' | 'yaml' | 'text' | 'hex';

/** Indentation grows with depth, so deeper JSON is left as it is. */
const MAX_JSON_DEPTH = 24;

function isJson(text: string): boolean {
  try {
    return typeof JSON.parse(text) === 'object';
  } catch {
    return false;
  }
}

/** The formats that suit a value, the best first. */
export function formatsOf(value: Bytes): [Format, ...Format[]] {
  if (readEnvelope(value)) return ['kubernetes', 'text', 'hex'];
  const text = plainText(value)?.replace(/^\ufeff/, '');
  if (text === undefined) return ['hex', 'text'];
  if (isJson(text)) return ['json', 'text', 'hex'];
  const mappings = text.slice(0, 4096).match(/^ {0,40}(- )?[\w./-]{1,100}:( |\r?$)/gm) ?? [];
  return mappings.length > 1 ? ['yaml', 'text', 'hex'] : ['text', 'yaml', 'hex'];
}

/** Indents valid JSON. Parsing and printing it again would round 64-bit integers and drop duplicate keys. */
function indentJson(json: string): string {
  let [depth, deepest, inString] = [0, 0, false];
  const newline = () => `\n${'  '.repeat(Math.min(depth, MAX_JSON_DEPTH))}`;
  const indented = json.replace(/\\.|\[\]|\{\}|["{}[\],:]|\s+/g, (token) => {
    if (token === '"') inString = !inString;
    if (inString || deepest > MAX_JSON_DEPTH) return token;
    if (token === '{' || token === '[') deepest = Math.max(deepest, ++depth);
    if (token === '}' || token === ']') return (depth--, newline() + token);
    if (token === '{' || token === '[' || token === ',') return token + newline();
    return token === ':' ? ': ' : token.trim();
  });
  return deepest > MAX_JSON_DEPTH ? json : indented;
}

export function hexDump(bytes: Bytes): string {
  const rows = [];
  for (let offset = 0; offset < bytes.length; offset += 16) {
    const row = bytes.slice(offset, offset + 16);
    const hex = [...row].map(hexByte).join(' ');
    rows.push(`${offset.toString(16).padStart(8, '0')}  ${hex.padEnd(47)}  ${row.replace(/[^ -~]/g, '·')}`);
  }
  return rows.join('\n');
}

export function renderText(value: Bytes, format: Format): string {
  const text = toText(value);
  if (text === undefined) return value.split('\n').map(escapeBytes).join('\n');
  return visible(format === 'json' ? indentJson(text) : text);
}

/** The text that a diff compares. */
export function diffText(value: Bytes, schema: Schema): string {
  const envelope = readEnvelope(value);
  const tree = envelope && decodeObject(envelope, schema);
  const [format] = formatsOf(value);
  return tree ? treeText(tree) : format === 'hex' ? hexDump(value) : renderText(value, format);
}
