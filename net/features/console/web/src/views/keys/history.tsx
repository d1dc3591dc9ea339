// The revisions of a key, each with its diff against the one before.
import { useLayoutEffect, useState } from 'preact/hooks';
import { explain } from '../../api/errors';
import { type History as Versions, getEarlierHistory, getHistory, getVersion } from '../../api/history';
import { getKey, getPrevious } from '../../api/keys';
import { Code, hasCode } from '../../api/transport';
import { revisionTimes } from '../../api/journal';
import { keyRange } from '../../api/ranges';
import { mayWrite } from '../../api/session';
import { t } from '../../i18n';
import { formatClock, formatDate } from '../../i18n/format';
import { Diff, ShowMore } from '../../ui/code';
import { Badge, Button, Card } from '../../ui/controls';
import { openDialog } from '../../ui/dialog';
import { useLoad } from '../../ui/load';
import { type Params, link } from '../../ui/router';
import { Await, Empty, Notice } from '../../ui/states';
import type { Bytes } from '../../values/bytes';
import { isSecret } from '../../values/kubernetes';
import { Undo } from './undo';
import { Masked } from './value';

const PAGE_VERSIONS = 20;

async function loadChange(key: Bytes, revision: number, signal: AbortSignal) {
  const { kv: after, readAt } = await getVersion(key, revision, signal);
  const beforeDelete = () =>
    getKey(key, { revision: revision - 1 }).catch((error: unknown) => {
      if (!hasCode(error, Code.OutOfRange)) throw error;
      return undefined;
    });
  const before = await (after ? getPrevious(after) : beforeDelete());
  return { before, after, readAt, secret: [before, after].some((kv) => kv && isSecret(key, kv.value)) };
}

function Change({ name, revision, current, isRevealed }: HistoryProps & { revision: number }) {
  const loaded = useLoad(revision, (_: unknown, signal: AbortSignal) => loadChange(name, revision, signal));
  const restore = () => {
    const title = t('Restore the version of revision {revision}', { revision });
    openDialog(<Undo range={keyRange(name)} given={{ revision: `${loaded.data?.readAt}` }} title={title} />);
  };
  const isRestorable = loaded.data?.after && revision !== current && mayWrite(keyRange(name));
  return (
    <Card
      title={t('Changes in revision {revision}', { revision })}
      actions={isRestorable && <Button icon="back" label={t('Restore this version')} onClick={restore} />}
    >
      <Await loaded={loaded}>
        {({ before, after, secret }) => {
          if (!after && !before) return <Empty icon="search" title={t('Key not found')} />;
          if (secret && !isRevealed) return <Masked />;
          return (
            <>
              {!after && <Notice>{t('This revision deleted the key.')}</Notice>}
              {!before && after && after.version > 1 && <Notice>{t('The previous version has been compacted.')}</Notice>}
              <Diff before={before?.value ?? ''} after={after?.value ?? ''} />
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

/** The versions since the key was last created, and then those before its deletes. */
function useVersions(name: Bytes, limit: number) {
  // The list stays as it was opened, so that a busy key does not move it under the pointer. Refreshing updates it.
  const recent = useLoad<Versions>(limit, () => getHistory(name, limit));
  const created = recent.data?.end === 'created' ? (recent.data.versions.at(-1)?.modified ?? Infinity) : undefined;
  const earlier = useLoad<Versions | null>(`${created} ${limit}`, async (known, signal) =>
    created === undefined ? null : (created < Infinity && known) || getEarlierHistory(name, created, limit, signal),
  );
  const versions = [...(recent.data?.versions ?? []), ...(earlier.data?.versions ?? [])];
  return { recent, versions, end: created === undefined ? recent.data?.end : earlier.data?.end, error: earlier.error };
}

interface HistoryProps {
  name: Bytes;
  /** The revision of the key's value, unless it has been deleted. */
  current?: number;
  params: Params;
  isRevealed: boolean;
  /** Receives the revision whose change is on the screen. */
  onShown: (revision?: number) => void;
}

export function History(props: HistoryProps) {
  const { name, current, params, onShown } = props;
  const [limit, setLimit] = useState(PAGE_VERSIONS);
  const { recent, versions, end, error } = useVersions(name, limit);
  // Times need a quorum and may be unknown, so the list does not wait for them.
  const revisions = versions.map((version) => version.modified);
  const times = useLoad(revisions.join(), () => revisionTimes(revisions)).data;
  const revision = Number(params.revision) || revisions[0];
  useLayoutEffect(() => onShown(revision), [revision]);
  return (
    <Await loaded={recent}>
      {() => (
        <div class="history">
          <nav class="card list" aria-label={t('History')}>
            {versions.map(({ modified, version }) => (
              <a href={link('keys', { ...params, revision: `${modified}` })} aria-current={modified === revision}>
                <span>
                  {t('Revision {revision}', { revision: modified })}
                  <RevisionTime time={times?.get(modified)} />
                </span>
                {version ? (
                  <Badge tone={modified === current ? 'accent' : undefined}>v{version}</Badge>
                ) : (
                  <Badge tone="bad">{t('Deleted')}</Badge>
                )}
              </a>
            ))}
            {!end && <p class="more">{error ? explain(error) : t('Looking for earlier versions…')}</p>}
            {end === 'more' && <ShowMore onClick={() => setLimit(limit * 2)} />}
            {end === 'compacted' && <p class="more">{t('Older revisions have been compacted.')}</p>}
            {end === 'created' && !versions.length && <p class="more">{t('This key has never existed.')}</p>}
          </nav>
          {revision !== undefined && <Change {...props} revision={revision} />}
        </div>
      )}
    </Await>
  );
}
