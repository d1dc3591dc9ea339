// What follows a delete.
import type { Range } from '../../api/ranges';
import { t } from '../../i18n';
import { formatKeys } from '../../i18n/format';
import { openDialog, toast } from '../../ui/dialog';
import { Undo } from './undo';

export function announceDelete({ range, revision, count }: { range: Range; revision: number; count: number }) {
  const run = () => openDialog(<Undo range={range} given={{ revisions: `${revision}` }} isRequested />);
  // A delete of nothing has no revision of its own.
  toast(t('Deleted {keys}', { keys: formatKeys(count) }), count ? { label: t('Undo'), run } : undefined);
}
