// The recent changes under a prefix.
import type { ComponentChildren } from 'preact';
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
    <tr>
      <td>{time ? formatTime(time) : unknown}</td>
      <td>{user ? <bdi>{user}</bdi> : unknown}</td>
      <td>{formatChanges(burst)}</td>
      <td class="grow">
        <KeyText bytes={key} />
        {countKeys(burst) > 1 && ' …'}
      </td>
      <td>{revisions.length > SHOWN_CHARACTERS ? `${revisions.slice(0, SHOWN_CHARACTERS)}…` : revisions}</td>
      <td class="buttons">
        {burst.changes.length > 1 && <Button icon="chevron" iconOnly label={t('List these revisions')} onClick={onOpen} />}
        {mayWrite(range) && (
          <Button label={t('Revert')} onClick={() => openDialog(<Undo range={range} given={{ revisions }} />)} />
        )}
      </td>
    </tr>
  );
}

/** `children` follow the last page. */
function Rows({
  bursts,
  range,
  onOpen,
  children,
}: {
  bursts: Burst[];
  range: Range;
  onOpen: (burst: Burst) => void;
  children?: ComponentChildren;
}) {
  const [rows, setRows] = useState(PAGE_ROWS);
  return (
    <>
      {bursts.length ? (
        <Table headings={[t('Time'), t('User'), t('Changes'), t('Keys'), t('Revisions'), '']}>
          {bursts.slice(0, rows).map((burst) => (
            <Row key={burst.revision} burst={burst} range={range} onOpen={() => onOpen(burst)} />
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
      ) : (
        children
      )}
    </>
  );
}

/** `onShown` receives the revisions of the first row. */
export function RecentChanges({ prefix, onShown }: { prefix: Bytes; onShown: (revisions?: string) => void }) {
  const [wantedDepth, setDepth] = useState<number>();
  const [opened, setOpened] = useState<Burst[]>();
  const range = prefixRange(prefix);
  const loaded = useLoad<Changes>(wantedDepth, (_, signal) => recentChanges(range, signal, wantedDepth));
  useLayoutEffect(() => onShown((opened ?? loaded.data?.bursts)?.[0]?.revisions), [opened, loaded.data]);

  const shared = { range, onOpen: (burst: Burst) => setOpened(openBurst(burst)) };
  if (opened) {
    return (
      <Card
        title={t('Revisions')}
        actions={<Button icon="back" label={t('All recent changes')} onClick={() => setOpened(undefined)} />}
      >
        <Rows bursts={opened} {...shared} />
      </Card>
    );
  }
  return (
    <Card title={t('Recent changes')} actions={<Button icon="refresh" label={t('Refresh')} onClick={refresh} />}>
      <Await loaded={loaded}>
        {({ bursts, depth, first, isCompacted }) => (
          <Rows bursts={bursts} {...shared}>
            {isCompacted && <p class="more">{t('Older revisions have been compacted.')}</p>}
            {!isCompacted && first > 1 && (
              <p class="more">
                {t('This begins at revision {revision}.', { revision: first })}{' '}
                <Button label={t('Show earlier changes')} onClick={() => setDepth(depth * DEPTH_FACTOR)} />
              </p>
            )}
          </Rows>
        )}
      </Await>
    </Card>
  );
}
