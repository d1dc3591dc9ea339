//! The quotas in memory, and their rows.

use super::{Amount, Growth, MAX_QUOTAS, QuotaUnit};
use crate::btree::{TreeId, View};
use crate::pages::Outcome;
use crate::rows::{RowReader, Writer, bad_record};

const QUOTA: &[u8] = b"quota/";
const USAGE: &[u8] = b"usage/";

/// The number of quotas that share a row of usage.
const QUOTAS_PER_ROW: usize = 32;

const _: () = assert!(
    MAX_QUOTAS.div_ceil(QUOTAS_PER_ROW) <= u32::BITS as usize,
    "each row of usage needs a bit in `unsaved_rows`"
);

/// The quota of one prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrefixQuota {
    /// The quota covers the keys that start with these bytes.
    pub prefix: Vec<u8>,
    /// The limits, where 0 means none.
    pub limit: Amount,
    /// The usage of the keys that are counted.
    pub used: Amount,
    /// The keys from this one on are not counted yet.
    pub(super) uncounted: Option<Vec<u8>>,
}

impl PrefixQuota {
    /// Whether [`used`](Self::used) covers all keys of the prefix.
    #[must_use]
    pub fn is_counted(&self) -> bool {
        self.uncounted.is_none()
    }

    /// The limit that `growth` would exceed. Only an increase exceeds a limit, so a prefix that is above one can still be written.
    pub(super) fn exceeded_by(&self, growth: Growth) -> Option<QuotaUnit> {
        let (after, limit) = (growth.added_to(self.used), self.limit);
        if growth.keys > 0 && limit.keys != 0 && after.keys > limit.keys {
            Some(QuotaUnit::Keys)
        } else if growth.bytes > 0 && limit.bytes != 0 && after.bytes > limit.bytes {
            Some(QuotaUnit::Bytes)
        } else {
            None
        }
    }
}

/// All quotas, in the order of their prefixes. No prefix starts with another one.
#[derive(Debug, Default)]
pub struct QuotaTable {
    quotas: Vec<PrefixQuota>,
    /// One bit for each row of usage that has changed since the last save.
    unsaved_rows: u32,
    /// The last result of `covering_recent`. It affects only speed.
    recent: usize,
}

impl QuotaTable {
    /// Reads the table.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn load(view: &impl View) -> Outcome<Self> {
        let mut table = Self::default();
        let mut cursor = view.cursor(TreeId::Meta);
        let mut entry = cursor.seek(QUOTA)?;
        while let Some(current_entry) = entry {
            let (key, record) = (&*current_entry.key()?, current_entry.record());
            let Some(prefix) = key.strip_prefix(QUOTA) else {
                break;
            };
            let limit = read_amount(&mut RowReader::new(record.inline()));
            let Some(limit) = limit.filter(|_| table.has_room_for(prefix)) else {
                return bad_record(TreeId::Meta, key, "the quota is malformed");
            };
            table.quotas.push(PrefixQuota {
                prefix: prefix.to_vec(),
                limit,
                used: Amount::default(),
                uncounted: record.blob()?.map(|key| key.to_vec()),
            });
            entry = cursor.next()?;
        }

        for (number, quotas) in (0..).zip(table.quotas.chunks_mut(QUOTAS_PER_ROW)) {
            let key = usage_key(number);
            let record = view.get(TreeId::Meta, &key)?;
            let mut reader = RowReader::new(record.map_or(&[][..], |record| record.inline()));
            for quota in quotas {
                let Some(used) = read_amount(&mut reader) else {
                    return bad_record(TreeId::Meta, &key, "the usage of a quota is missing");
                };
                quota.used = used;
            }
        }
        Ok(table)
    }

    /// The quotas, in the order of their prefixes.
    #[must_use]
    #[inline]
    pub fn all(&self) -> &[PrefixQuota] {
        &self.quotas
    }

    /// The quota with exactly this prefix.
    #[must_use]
    pub fn get(&self, prefix: &[u8]) -> Option<&PrefixQuota> {
        Some(&self.quotas[self.position(prefix).ok()?])
    }

    fn position(&self, prefix: &[u8]) -> Result<usize, usize> {
        (self.quotas).binary_search_by(|quota| quota.prefix[..].cmp(prefix))
    }

    /// The number of the quota that covers `key`.
    #[inline]
    pub(super) fn covering(&self, key: &[u8]) -> Option<usize> {
        // Prefixes do not overlap, so only the last one that is not greater than the key can be a prefix of it.
        let after = (self.quotas).partition_point(|quota| &quota.prefix[..] <= key);
        let number = after.checked_sub(1)?;
        (key.starts_with(&self.quotas[number].prefix)).then_some(number)
    }

    /// Like [`covering`](Self::covering). It saves the search for a put that is counted after its check, and for the keys of a range.
    #[inline]
    pub(super) fn covering_recent(&mut self, key: &[u8]) -> Option<usize> {
        let recent = self.quotas.get(self.recent);
        if !recent.is_some_and(|quota| key.starts_with(&quota.prefix)) {
            self.recent = self.covering(key)?;
        }
        Some(self.recent)
    }

    /// Whether a quota on `prefix` can be added.
    pub(super) fn has_room_for(&self, prefix: &[u8]) -> bool {
        let next = (self.position(prefix).err()).and_then(|number| self.quotas.get(number));
        !prefix.is_empty()
            && self.quotas.len() < MAX_QUOTAS
            && self.covering(prefix).is_none()
            && !next.is_some_and(|next| next.prefix.starts_with(prefix))
    }

    /// Records a change of a key. `before` and `after` are the lengths of its value, or `None` if it does not exist.
    #[inline]
    pub(crate) fn note_change(&mut self, key: &[u8], before: Option<u64>, after: Option<u64>) {
        if before == after {
            return;
        }
        let Some(number) = self.covering_recent(key) else {
            return;
        };
        let quota = &mut self.quotas[number];
        if quota.uncounted.as_deref().is_none_or(|first| key < first) {
            quota.used = Growth::of(key, before, after).added_to(quota.used);
            self.unsaved_rows |= 1 << (number / QUOTAS_PER_ROW);
        }
    }

    /// Adds or replaces a quota. Nothing changes if this fails.
    pub(super) fn set(&mut self, store: &mut impl Writer, quota: PrefixQuota) -> Outcome<()> {
        let (key, row) = ([QUOTA, &quota.prefix].concat(), encode_amount(quota.limit));
        let uncounted = quota.uncounted.as_deref();
        store.insert(TreeId::Meta, &key, row.as_flattened(), uncounted, true)?;

        match self.position(&quota.prefix) {
            Ok(number) => {
                self.quotas[number] = quota;
                self.unsaved_rows |= 1 << (number / QUOTAS_PER_ROW);
            }
            Err(number) => {
                self.quotas.insert(number, quota);
                self.note_renumbered(number);
            }
        }
        Ok(())
    }

    /// Removes the quota with this prefix, if there is one. Nothing changes if this fails.
    pub(super) fn remove(&mut self, store: &mut impl Writer, prefix: &[u8]) -> Outcome<()> {
        if let Ok(number) = self.position(prefix) {
            store.remove(TreeId::Meta, &[QUOTA, prefix].concat())?;
            self.note_renumbered(number);
            self.quotas.remove(number);
        }
        Ok(())
    }

    fn note_renumbered(&mut self, first: usize) {
        for row in first / QUOTAS_PER_ROW..self.quotas.len().div_ceil(QUOTAS_PER_ROW) {
            self.unsaved_rows |= 1 << row;
        }
    }

    /// Writes the usage that has changed. After an error, the next call continues with the remaining rows.
    #[inline]
    pub(crate) fn save(&mut self, store: &mut impl Writer) -> Outcome<()> {
        while self.unsaved_rows != 0 {
            let number = self.unsaved_rows.trailing_zeros();
            self.save_row(store, number as u8)?;
            self.unsaved_rows &= !(1 << number);
        }
        Ok(())
    }

    fn save_row(&self, store: &mut impl Writer, number: u8) -> Outcome<()> {
        let key = usage_key(number);
        let Some(quotas) = self.quotas.chunks(QUOTAS_PER_ROW).nth(number.into()) else {
            return store.remove(TreeId::Meta, &key).map(drop);
        };
        let mut row = [encode_amount(Amount::default()); QUOTAS_PER_ROW];
        for (field, quota) in row.iter_mut().zip(quotas) {
            *field = encode_amount(quota.used);
        }
        let row = row[..quotas.len()].as_flattened().as_flattened();
        store.insert(TreeId::Meta, &key, row, None, true)
    }
}

fn usage_key(number: u8) -> [u8; USAGE.len() + 1] {
    let mut key = [number; USAGE.len() + 1];
    key[..USAGE.len()].copy_from_slice(USAGE);
    key
}

fn encode_amount(amount: Amount) -> [[u8; 8]; 2] {
    [amount.bytes, amount.keys].map(u64::to_le_bytes)
}

fn read_amount(reader: &mut RowReader<'_>) -> Option<Amount> {
    Some(Amount {
        bytes: reader.word()?.cast_unsigned(),
        keys: reader.word()?.cast_unsigned(),
    })
}
