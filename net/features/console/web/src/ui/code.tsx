// Values and diffs as lines of text. Large ones are rendered a page at a time.
import { structuredPatch } from 'diff';
import type { ComponentChildren } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import Prism from 'prismjs/components/prism-core';
import 'prismjs/components/prism-json';
import 'prismjs/components/prism-yaml';
import { t } from '../i18n';
import { type Bytes, plainText } from '../values/bytes';
import { type Format, diffText, hexDump, renderText } from '../values/formats';
import { type Schema, loadSchema, readEnvelope } from '../values/kubernetes';
import { Button } from './controls';
import { useLoad } from './load';
import { Await, Notice } from './states';

const PAGE_LINES = 1000;
const PAGE_CHARACTERS = 100_000;
const HEX_PAGE_BYTES = 16 * PAGE_LINES;

/** Highlighting and diffing take more than linear time on long lines. */
const MAX_LINE = 1000;
const DIFF_TIMEOUT_MS = 1000;

function tokens(stream: Prism.TokenStream): ComponentChildren {
  if (typeof stream === 'string') return stream;
  return Array.isArray(stream) ? stream.map(tokens) : <span class={`token-${stream.type}`}>{tokens(stream.content)}</span>;
}

export function ShowMore({ onClick }: { onClick: () => void }) {
  return (
    <div class="more">
      <Button label={t('Show more')} onClick={onClick} />
    </div>
  );
}

export function Code({ value, format }: { value: Bytes; format: Format }) {
  const [pages, setPages] = useState(1);
  const whole = useMemo(() => (format === 'hex' ? '' : renderText(value, format)), [value, format]);
  const [rows, hasMore] = useMemo(() => {
    const text = format === 'hex' ? hexDump(value.slice(0, pages * HEX_PAGE_BYTES)) : whole.slice(0, pages * PAGE_CHARACTERS);
    const lines = text.split('\n', pages * PAGE_LINES);
    const grammar = format === 'json' || format === 'yaml' ? Prism.languages[format] : undefined;
    // The YAML grammar recognizes a key without a value by the line feed after it.
    const ending = format === 'yaml' ? '\n' : '';
    const row = (line: string) => (
      <div>
        <span>{grammar && line.length <= MAX_LINE ? tokens(Prism.tokenize(line + ending, grammar)) : line}</span>
      </div>
    );
    return [lines.map(row), format === 'hex' ? value.length > pages * HEX_PAGE_BYTES : lines.join('\n').length < whole.length];
  }, [value, format, pages]);
  return (
    <>
      <div class={`code ${format}`} tabIndex={0}>
        {rows}
      </div>
      {hasMore && <ShowMore onClick={() => setPages(pages * 2)} />}
    </>
  );
}

/** The lines of a unified diff, or undefined if computing it takes too long. */
function diffLines(before: Bytes, after: Bytes, render: (value: Bytes) => string): string[] | undefined {
  const wrap = (line: string) => line.match(new RegExp(`.{1,${MAX_LINE}}`, 'gu'))?.join('\n') ?? '';
  // A line feed at the end makes no line of its own, so it is shown if only one side has it.
  const marksEnding = before && after && before.endsWith('\n') !== after.endsWith('\n');
  const prepare = (value: Bytes) => {
    const lines = value ? render(value).replace(/\n$/, '').split('\n') : [];
    if (marksEnding && value.endsWith('\n')) lines.push(`${lines.pop()}␊`);
    return lines.map((line) => `${line.length > MAX_LINE ? wrap(line) : line}\n`).join('');
  };
  const [old, current] = [prepare(before), prepare(after)];
  if (!old)
    return current
      .split('\n')
      .slice(0, -1)
      .map((line) => `+${line}`);
  const patch = structuredPatch('', '', old, current, '', '', { context: 4, timeout: DIFF_TIMEOUT_MS });
  return patch?.hunks.flatMap((hunk) => [
    `@@@ -${hunk.oldStart},${hunk.oldLines} +${hunk.newStart},${hunk.newLines} @@`,
    ...hunk.lines,
  ]);
}

const LINE_CLASSES: Record<string, string> = { '+': 'added', '-': 'removed', '@': 'hunk' };

function DiffLines({ before, after, schema }: { before: Bytes; after: Bytes; schema: Schema }) {
  const [limit, setLimit] = useState(PAGE_LINES / 4);
  const lines = useMemo(() => {
    // Formatting replaces the line ends, and can hide another change of white space.
    const unformatted = () => diffLines(before, after, (value) => renderText(value, 'text'));
    if ([before, after].some((value) => plainText(value)?.includes('\r'))) return unformatted();
    const formatted = diffLines(before, after, (value) => diffText(value, schema));
    return formatted?.length === 0 ? unformatted() : formatted;
  }, [before, after]);
  if (!lines) return <Notice>{t('The values differ too much to compute a diff.')}</Notice>;
  if (!lines.length)
    return <Notice>{before === after ? t('The value did not change.') : t('Only the formatting changed.')}</Notice>;
  return (
    <>
      <div class="code diff" tabIndex={0}>
        {lines.slice(0, limit).map((line) => (
          <div class={LINE_CLASSES[line.charAt(0)]}>
            <span>{line.slice(1)}</span>
          </div>
        ))}
      </div>
      {lines.length > limit && <ShowMore onClick={() => setLimit(limit * 2)} />}
    </>
  );
}

export function Diff({ before, after }: { before: Bytes; after: Bytes }) {
  const needsSchema = useMemo(() => Boolean(readEnvelope(before) ?? readEnvelope(after)), [before, after]);
  const loaded = useLoad(needsSchema, () => (needsSchema ? loadSchema() : Promise.resolve({})));
  return <Await loaded={loaded}>{(schema) => <DiffLines before={before} after={after} schema={schema} />}</Await>;
}
