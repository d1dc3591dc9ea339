// The recent changes under a prefix.
import { useLayoutEffect, useState } from 'preact/hooks';
import { type Burst, countKeys, openBurst } from '../../api/bursts';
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

function Row({ burst, range, onOpen }: { burst: Burst; range: Range; onOpen: () => void }) {
  const { time, user, key, revisions } = burst;
  const unknown = <span class="muted">{t('Unknown')}</span>;
  return (
    <tr class="change-row">
      <td>{time ? formatTime(time) : unknown}</td>
      <td class="user">{user ? <bdi>{user}</bdi> : unknown}</td>
      <td>{formatChanges(burst)}</td>
      <td class="grow">
        <KeyText bytes={key} />
        {countKeys(burst) > 1 && ' …'}
      </td>
      <td class="revisions">{revisions.length > SHOWN_CHARACTERS ? `${revisions.slice(0, SHOWN_CHARACTERS)}…` : revisions}</td>
      <td class="buttons">
        {burst.changes.length > 1 && <Button icon="chevron" iconOnly label={t('List these revisions')} onClick={onOpen} />}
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
  const [opened, setOpened] = useState<Burst[]>();
  const range = prefixRange(prefix);
  const loaded = useLoad<Changes>(wantedDepth, (_, signal) => recentChanges(range, signal, wantedDepth));
  const bursts = opened ?? loaded.data?.bursts ?? [];
  useLayoutEffect(() => onShown(bursts[0]?.revisions), [bursts[0]]);

  const back = opened && <Button icon="back" label={t('All recent changes')} onClick={() => setOpened(undefined)} />;
  const actions = back ?? <Button icon="refresh" label={t('Refresh')} onClick={refresh} />;
  return (
    <Card title={opened ? t('Revisions') : t('Recent changes')} actions={actions}>
      <Await loaded={loaded}>
        {({ depth, first, isCompacted }) => (
          <>
            {bursts.length ? (
              <Table stacks headings={[t('Time'), t('User'), t('Changes'), t('Keys'), t('Revisions'), '']}>
                {bursts.slice(0, rows).map((burst) => (
                  <Row key={burst.revision} burst={burst} range={range} onOpen={() => setOpened(openBurst(burst))} />
                ))}
              </Table>
            ) : (
              <Empty icon="clock" title={t('No recent changes')} />
            )}
            {bursts.some(({ user, changes }) => !user && changes.length > 1) && (
              <p class="more">{t('Where the user is unknown, a row may combine the writes of several users.')}</p>
            )}
            {bursts.length > rows ? (
              <p class="more">
                <Button label={t('Show earlier changes')} onClick={() => setRows(rows + PAGE_ROWS)} />
              </p>
            ) : opened ? null : isCompacted ? (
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
