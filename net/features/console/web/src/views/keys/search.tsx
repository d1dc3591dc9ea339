// The keys whose names contain a text. The cluster selects only by prefix, so the page reads the names and filters them.
import { useState } from 'preact/hooks';
import { readPages } from '../../api/keys';
import { readableRanges } from '../../api/session';
import { t } from '../../i18n';
import { formatKeys } from '../../i18n/format';
import { Button, Card, KeyText } from '../../ui/controls';
import { useLoad } from '../../ui/load';
import { link } from '../../ui/router';
import { Await } from '../../ui/states';
import type { Bytes } from '../../values/bytes';

/** A search pauses after each round, until the user asks for more. */
const ROUND_NAMES = 100_000;
const ROUND_MATCHES = 100;

async function findKeys(text: Bytes, rounds: number, signal: AbortSignal) {
  const result = { keys: [] as Bytes[], searched: 0, isComplete: false };
  for await (const page of readPages(readableRanges(''), { keys_only: true }, signal)) {
    for (const { key } of page) {
      if (result.searched >= rounds * ROUND_NAMES || result.keys.length >= rounds * ROUND_MATCHES) return result;
      result.searched++;
      if (key.includes(text)) result.keys.push(key);
    }
  }
  return { ...result, isComplete: true };
}

/** Reading all names loads the member, so a text that matches as a prefix is searched for only on request. */
export function NameSearch({ text, isPrefix }: { text: Bytes; isPrefix: boolean }) {
  const [rounds, setRounds] = useState(isPrefix ? 0 : 1);
  const loaded = useLoad(rounds, (_: unknown, signal: AbortSignal) => findKeys(text, rounds, signal));
  const { keys = [], searched = 0, isComplete } = loaded.data ?? {};
  const more = <Button icon="search" label={t('Search further')} onClick={() => setRounds(rounds * 10 || 1)} />;
  const summary = t('Found {found} among {searched}.', { found: formatKeys(keys.length), searched: formatKeys(searched) });
  return (
    <Card title={t('Keys that contain this text')} actions={loaded.data && !isComplete && more}>
      <div class="list">
        {keys.map((key) => (
          <a class="entry" href={link('keys', { key })}>
            <KeyText bytes={key} />
          </a>
        ))}
      </div>
      {rounds > 0 && <Await loaded={loaded}>{() => <p class="more">{summary}</p>}</Await>}
    </Card>
  );
}
