// The Keys view: the tree, and the selected key or prefix.
import type { Entry } from '../../api/keys';
import { ALL_KEYS } from '../../api/ranges';
import { mayWriteWithin, refresh } from '../../api/session';
import { t } from '../../i18n';
import { Button } from '../../ui/controls';
import { openDialog } from '../../ui/dialog';
import { PrefixInput } from '../../ui/prefix-input';
import { type Params, link, navigate } from '../../ui/router';
import { Editor } from './editor';
import { KeyDetail } from './key';
import { PrefixDetail } from './prefix';
import { Tree } from './tree';

export function KeysView({ params }: { params: Params }) {
  const { key, prefix, search = '' } = params;
  const path = key ?? prefix;
  const selected = path === undefined ? undefined : { key: path, isFolder: key === undefined };
  const select = (entry: Entry) => navigate(link('keys', { [entry.count === undefined ? 'key' : 'prefix']: entry.key, search }));
  const folder = key === undefined ? (prefix ?? search) : key.slice(0, key.lastIndexOf('/') + 1);
  return (
    <div class={`split ${key === undefined ? 'shows-both' : 'shows-detail'}`}>
      <aside>
        <div class="toolbar">
          <PrefixInput
            label={t('Search keys')}
            value={search}
            onValue={(text) => navigate(link('keys', { search: text }), true)}
          />
          <Button icon="refresh" iconOnly label={t('Refresh')} onClick={refresh} />
          {mayWriteWithin(ALL_KEYS) && (
            <Button
              icon="plus"
              iconOnly
              kind="primary"
              label={t('New key')}
              onClick={() => openDialog(<Editor folder={folder} />)}
            />
          )}
        </div>
        <Tree root={search} selected={selected} onSelect={select} />
      </aside>
      <div class="page">
        {key === undefined ? (
          <PrefixDetail prefix={folder} params={params} />
        ) : (
          <KeyDetail key={key} name={key} params={params} />
        )}
      </div>
    </div>
  );
}
