// The findings of `reevectl doctor`, in the page's language.
import { fill, language, t } from '../../i18n';
import { chineseFindings } from '../../i18n/chinese-findings';
import { Card, type Tone } from '../../ui/controls';
import { Icon } from '../../ui/icon';
import { visible } from '../../values/bytes';
import type { Phrase, Report } from './report';

function translate(phrase: Phrase | string): string {
  if (typeof phrase === 'string') return phrase;
  const template = language.value === 'en' ? undefined : chineseFindings[phrase.id];
  const parameters = Object.entries(phrase.parameters).map(([name, value]) => [name, translate(value)] as const);
  return template === undefined ? phrase.english : fill(template, Object.fromEntries(parameters));
}

/** Renders the `commands` in a finding as code. */
const withCode = (text: string) =>
  visible(text)
    .split('`')
    .map((part, index) => (index % 2 ? <code>{part}</code> : part));

export function Findings({ findings }: Report) {
  const tones: Record<string, Tone> = { problem: 'bad', warning: 'warn', note: 'accent' };
  return (
    <Card title={t('Findings')} actions={<code>reevectl doctor</code>}>
      <ul class="findings">
        {findings.map(({ severity, text, advice }) => (
          <li class={tones[severity]}>
            <Icon name={severity === 'note' ? 'info' : 'warning'} />
            <div>
              <b>{withCode(translate(text))}</b>
              <p>{withCode(translate(advice))}</p>
            </div>
          </li>
        ))}
        {!findings.length && (
          <li class="good">
            <Icon name="check" />
            <div>
              <b>{t('No problems found')}</b>
              <p>{t('Checked: quorum, leader, alarms, lag, quota, disk latency, certificates, versions and clocks.')}</p>
            </div>
          </li>
        )}
      </ul>
    </Card>
  );
}
