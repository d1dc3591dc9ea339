// What follows a delete.
import type { Range } from '../../api/ranges';
import { t } from '../../i18n';
import { formatKeys } from '../../i18n/format';
import { toast } from '../../ui/dialog';

export function announceDelete({ count }: { range: Range; revision: number; count: number }) {
  toast(t('Deleted {keys}', { keys: formatKeys(count) }));
}
