// What takes each member's quota, and the settings that govern it.
import { type Text, t } from '../../i18n';
import { formatBytes, formatDuration } from '../../i18n/format';
import { Card, Table } from '../../ui/controls';
import { visible } from '../../values/bytes';
import type { Member, Report } from './report';

const SOURCES: Record<string, Text> = { cluster: 'Cluster setting', flag: 'Flag', default: 'Default' };

function fullIn(seconds: number | null, quota: number) {
  if (quota <= 0) return '–';
  if (seconds === null) return t('Not at this rate');
  return seconds > 0 ? formatDuration(seconds) : t('Full');
}

function SpaceRow({ name, status }: Member) {
  if (!status?.space) return null;
  const { current, history, historySeconds, growth, secondsUntilFull } = status.space;
  return (
    <tr>
      <td class="grow">{visible(name)}</td>
      <td class="number">{formatBytes(current)}</td>
      <td class="number">{formatBytes(history)}</td>
      <td class="number">{historySeconds === null ? '–' : formatDuration(historySeconds)}</td>
      <td class="number">{`${formatBytes(growth)}/s`}</td>
      <td class="number">{fullIn(secondsUntilFull, status.quota)}</td>
    </tr>
  );
}

export function Space({ members }: Report) {
  if (!members.some((member) => member.status?.space)) return null;
  const figures = [t('Current keys'), t('History'), t('Reaches back'), t('Growth'), t('Full in')];
  return (
    <Card title={t('Space')} actions={<code>reevectl space</code>}>
      <Table stacks headings={[t('Member'), ...figures.map((heading) => `>${heading}`)]}>
        {members.map((member) => (
          <SpaceRow {...member} />
        ))}
      </Table>
    </Card>
  );
}

/** Members share a row unless their flags differ. */
export function Settings({ members }: Report) {
  const all = members.flatMap(({ name, status }) => (status?.settings ?? []).map((setting) => ({ ...setting, member: name })));
  if (!all.length) return null;
  const keyOf = ({ name, value, source }: (typeof all)[number]) => `${name} ${value} ${source}`;
  const rows = [...new Map(all.map((row) => [keyOf(row), row]))].sort(([a], [b]) => a.localeCompare(b));
  const membersOf = (key: string) => all.filter((row) => keyOf(row) === key).map(({ member }) => visible(member));
  return (
    <Card title={t('Settings')} actions={<code>reevectl setting</code>}>
      <Table stacks headings={[t('Name'), t('Value'), t('Source'), t('Members')]}>
        {rows.map(([key, { name, value, source }]) => (
          <tr key={key}>
            <td class="key">{name}</td>
            <td class="key">{visible(value)}</td>
            <td>{SOURCES[source] ? t(SOURCES[source]) : visible(source)}</td>
            <td class="grow wrap">{membersOf(key).join(', ')}</td>
          </tr>
        ))}
      </Table>
    </Card>
  );
}
