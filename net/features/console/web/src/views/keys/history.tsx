// The revisions of a key, each with its diff against the one before.
import { useState } from 'preact/hooks';
import { type History as Versions, type KeyValue, getHistory, getKey, getPrevious } from '../../api/keys';
import { revisionTimes } from '../../api/undo';
import { t } from '../../i18n';
import { formatClock, formatDate } from '../../i18n/format';
import { Diff, ShowMore } from '../../ui/code';
import { Badge, Card } from '../../ui/controls';
import { useLoad } from '../../ui/load';
import { type Params, link } from '../../ui/router';
import { Await, Empty, Notice } from '../../ui/states';
import type { Bytes } from '../../values/bytes';
import { isSecret } from '../../values/kubernetes';
import { Masked } from './value';

const PAGE_VERSIONS = 20;

async function loadChange(key: Bytes, revision: number) {
  const after = await getKey(key, { revision });
  const before = after && (await getPrevious(after));
  return { before, after, secret: [before, after].some((kv) => kv && isSecret(key, kv.value)) };
}

function Change({ name, revision, isRevealed }: { name: Bytes; revision: number; isRevealed: boolean }) {
  const loaded = useLoad(revision, () => loadChange(name, revision));
  return (
    <Card title={t('Changes in revision {revision}', { revision })}>
      <Await loaded={loaded}>
        {({ before, after, secret }) => {
          if (!after) return <Empty icon="search" title={t('Key not found')} />;
          if (secret && !isRevealed) return <Masked />;
          return (
            <>
              {!before && after.version > 1 && <Notice>{t('The previous version has been compacted.')}</Notice>}
              <Diff before={before?.value ?? ''} after={after.value} />
            </>
          );
        }}
      </Await>
    </Card>
  );
}

function RevisionTime({ time }: { time?: number }) {
  return time ? (
    <time class="muted" dateTime={new Date(time).toISOString()}>{`${formatDate(time)} ${formatClock(time)}`}</time>
  ) : null;
}

export function History({ kv, params, isRevealed }: { kv: KeyValue; params: Params; isRevealed: boolean }) {
  const [limit, setLimit] = useState(PAGE_VERSIONS);
  // The list stays as it was opened, so that a busy key does not move it under the pointer. Refreshing updates it.
  const loaded = useLoad<Versions>(limit, () => getHistory(kv.key, limit));
  // Times need a quorum and may be unknown, so the list does not wait for them.
  const revisions = loaded.data?.versions.map((version) => version.modified) ?? [];
  const times = useLoad(loaded.data, () => revisionTimes(revisions)).data;
  return (
    <Await loaded={loaded}>
      {({ versions, end }) => {
        const revision = Number(params.revision) || (versions[0] ?? kv).modified;
        return (
          <div class="history">
            <nav class="card list" aria-label={t('History')}>
              {versions.map(({ modified, version }) => (
                <a href={link('keys', { ...params, revision: `${modified}` })} aria-current={modified === revision}>
                  <span>
                    {t('Revision {revision}', { revision: modified })}
                    <RevisionTime time={times?.get(modified)} />
                  </span>
                  <Badge tone={modified === kv.modified ? 'accent' : undefined}>v{version}</Badge>
                </a>
              ))}
              {end === 'more' && <ShowMore onClick={() => setLimit(limit * 2)} />}
              {end === 'compacted' && <p class="more">{t('Older revisions have been compacted.')}</p>}
            </nav>
            <Change name={kv.key} revision={revision} isRevealed={isRevealed} />
          </div>
        );
      }}
    </Await>
  );
}
