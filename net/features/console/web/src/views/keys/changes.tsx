// The recent changes under a prefix.
import { useLayoutEffect, useState } from 'preact/hooks';
import type { Burst } from '../../api/bursts';
import { type Changes, DEPTH_FACTOR, recentChanges } from '../../api/changes';
import { type Range, prefixRange } from '../../api/ranges';
import { mayWrite, refresh } from '../../api/session';
import { t } from '../../i18n';
import { formatChanges, formatTime } from '../../i18n/format';
import { Button, Card, KeyText, Table } from '../../ui/controls';
import { openDialog } from '../../ui/dialog';
import { useLoad } from '../../ui/load';
import { Await, Empty } from '../../ui/states';
import type { Bytes } from '../../values/bytes';
import { Undo } from './undo';

const PAGE_ROWS = 100;

/** The dialog of a row has its whole set of revisions. */
const SHOWN_CHARACTERS = 40;

function Row({ burst, range }: { burst: Burst; range: Range }) {
  const { time, user, key, revisions } = burst;
  const unknown = <span class="muted">{t('Unknown')}</span>;
  return (
    <tr>
      <td>{time ? formatTime(time) : unknown}</td>
      <td>{user ? <bdi>{user}</bdi> : unknown}</td>
      <td>{formatChanges(burst)}</td>
      <td class="grow">
        <KeyText bytes={key} />
        {burst.created + burst.updated + burst.deleted > 1 && ' …'}
      </td>
      <td>{revisions.length > SHOWN_CHARACTERS ? `${revisions.slice(0, SHOWN_CHARACTERS)}…` : revisions}</td>
      <td>
        {mayWrite(range) && (
          <Button label={t('Revert')} onClick={() => openDialog(<Undo range={range} given={{ revisions }} />)} />
        )}
      </td>
    </tr>
  );
}

/** `onShown` receives the revisions of the first row. */
export function RecentChanges({ prefix, onShown }: { prefix: Bytes; onShown: (revisions?: string) => void }) {
  const [wantedDepth, setDepth] = useState<number>();
  const [rows, setRows] = useState(PAGE_ROWS);
  const range = prefixRange(prefix);
  const loaded = useLoad<Changes>(wantedDepth, (_, signal) => recentChanges(range, signal, wantedDepth));
  useLayoutEffect(() => onShown(loaded.data?.bursts[0]?.revisions), [loaded.data]);
  return (
    <Card title={t('Recent changes')} actions={<Button icon="refresh" label={t('Refresh')} onClick={refresh} />}>
      <Await loaded={loaded}>
        {({ bursts, depth, first, isCompacted }) => (
          <>
            {bursts.length ? (
              <Table headings={[t('Time'), t('User'), t('Changes'), t('Keys'), t('Revisions'), '']}>
                {bursts.slice(0, rows).map((burst) => (
                  <Row key={burst.revision} burst={burst} range={range} />
                ))}
              </Table>
            ) : (
              <Empty icon="clock" title={t('No recent changes')} />
            )}
            {bursts.some(({ user, revision, revisions }) => !user && revisions !== `${revision}`) && (
              <p class="more">{t('Where the user is unknown, a row may combine the writes of several users.')}</p>
            )}
            {bursts.length > rows ? (
              <p class="more">
                <Button label={t('Show earlier changes')} onClick={() => setRows(rows + PAGE_ROWS)} />
              </p>
            ) : isCompacted ? (
              <p class="more">{t('Older revisions have been compacted.')}</p>
            ) : (
              first > 1 && (
                <p class="more">
                  {t('This begins at revision {revision}.', { revision: first })}{' '}
                  <Button label={t('Show earlier changes')} onClick={() => setDepth(depth * DEPTH_FACTOR)} />
                </p>
              )
            )}
          </>
        )}
      </Await>
    </Card>
  );
}
