//! Active alarms, stored as rows of the `meta` tree.
//!
//! ```text
//! row key                                   inline part
//! "alarm/" type (8 bytes big-endian)        format (1), cause: 0 a client request, 1 a corruption check
//!          member (8 bytes big-endian)
//! ```
//!
//! Only applied commands write these rows, so all members have the same ones. As in etcd, a command that an alarm forbids is
//! refused when it is applied, and therefore at the same entry on every member.

use crate::btree::{TreeId, View};
use crate::command::{Body, size};
use crate::pages::Outcome;
use crate::rows::{Refusal, Writer, bad_record};
use std::collections::BTreeMap;

pub use crate::command::{Alarm, AlarmCause};

/// The value of etcd's alarm type `NOSPACE`.
pub const NOSPACE: i64 = 1;
/// The value of etcd's alarm type `CORRUPT`.
pub const CORRUPT: i64 = 2;

const ALARM: &[u8] = b"alarm/";

/// The maximum number of active alarms. Every command consults the table, and clients can raise arbitrary alarms.
const MAX_ALARMS: usize = 1024;

/// The format version in the first byte of a row. Other values are rejected.
const FORMAT: u8 = 1;

/// A command's effect on keys and leases, which determines whether an alarm blocks it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// No effect. Members, alarms and users can always be changed.
    None,
    /// The command modifies or deletes data without adding any.
    Changes,
    /// The command adds data.
    Grows,
}

impl Effect {
    /// Classifies a command.
    pub(crate) fn of(body: &Body<'_>) -> Self {
        match body {
            Body::MemberAttributes(_)
            | Body::Quota(_)
            | Body::ClusterVersion(_)
            | Body::LeaseCheckpoints(_)
            | Body::Alarm(_)
            | Body::Auth(_)
            | Body::Settings(_)
            | Body::Downgrade(_) => Effect::None,
            Body::Put(_)
            | Body::DeleteRange(_)
            | Body::Txn(_)
            | Body::Compact(_)
            | Body::LeaseGrant(_)
            | Body::LeaseRevoke(_) => {
                if size::needs_space(body) {
                    Effect::Grows
                } else {
                    Effect::Changes
                }
            }
        }
    }
}

/// The active alarms. There are few, so the whole table is kept in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AlarmTable {
    raised: BTreeMap<Alarm, AlarmCause>,
}

impl AlarmTable {
    /// Reads the table.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn load(view: &impl View) -> Outcome<Self> {
        let mut table = Self::default();
        let mut cursor = view.cursor(TreeId::Meta);
        let mut entry = cursor.seek(ALARM)?;
        while let Some(current_entry) = entry {
            let key = &*current_entry.key()?;
            let Some(alarm) = alarm_of(key) else {
                break;
            };
            let cause = match current_entry.record().inline() {
                [FORMAT, 0] => AlarmCause::Request,
                [FORMAT, 1] => AlarmCause::Comparison,
                _ => {
                    let reason = "the alarm is malformed or was written by a newer release";
                    return bad_record(TreeId::Meta, key, reason);
                }
            };
            table.raised.insert(alarm, cause);
            entry = cursor.next()?;
        }
        Ok(table)
    }

    /// The active alarms, ordered by type and member.
    pub fn iter(&self) -> impl Iterator<Item = (Alarm, AlarmCause)> + '_ {
        self.raised.iter().map(|(alarm, cause)| (*alarm, *cause))
    }

    /// The cause of an alarm, or `None` if it is not active.
    #[must_use]
    pub fn cause(&self, alarm: Alarm) -> Option<AlarmCause> {
        self.raised.get(&alarm).copied()
    }

    /// Whether the cluster counts as corrupt, which blocks writes on all members. That is the case if a client raised the alarm, or
    /// if a corruption check could not tell which members are correct. If the check identified the corrupt member, only that member
    /// stops.
    #[must_use]
    pub fn is_corrupt(&self) -> bool {
        self.iter().any(|(alarm, cause)| {
            alarm.kind == CORRUPT && (alarm.member == 0 || cause == AlarmCause::Request)
        })
    }

    /// Whether a `NOSPACE` alarm blocks commands that add data.
    #[must_use]
    pub fn is_out_of_space(&self) -> bool {
        self.raised.keys().any(|alarm| alarm.kind == NOSPACE)
    }

    /// The reason to refuse a command with this effect, if an alarm forbids it.
    pub(crate) fn refusal(&self, effect: Effect) -> Option<Refusal> {
        if self.raised.is_empty() || effect == Effect::None {
            return None;
        }
        if self.is_corrupt() {
            return Some(Refusal::Corrupt);
        }
        (effect == Effect::Grows && self.is_out_of_space()).then_some(Refusal::NoSpace)
    }

    /// Whether the alarm is already active or the table has capacity for another. A command's result depends on this check, so the
    /// check must be the same on every member.
    pub(crate) fn can_raise(&self, alarm: Alarm) -> bool {
        self.raised.len() < MAX_ALARMS || self.raised.contains_key(&alarm)
    }

    /// Raises an alarm. If a client and a corruption check have both raised it, the client is recorded as its cause.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded, the file must grow or data is corrupt. The
    /// store is unchanged.
    pub(crate) fn raise(
        &mut self,
        store: &mut impl Writer,
        alarm: Alarm,
        cause: AlarmCause,
    ) -> Outcome<()> {
        let cause = match self.cause(alarm) {
            Some(AlarmCause::Request) => AlarmCause::Request,
            _ => cause,
        };
        let row = [FORMAT, u8::from(cause == AlarmCause::Comparison)];
        store.insert(TreeId::Meta, &key_of(alarm), &row, None, true)?;
        self.raised.insert(alarm, cause);
        Ok(())
    }

    /// Clears an alarm. Returns false if it is not active, or if a corruption check tries to clear an alarm that a client raised.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded, the file must grow or data is corrupt. The
    /// store is unchanged.
    pub(crate) fn clear(
        &mut self,
        store: &mut impl Writer,
        alarm: Alarm,
        by: AlarmCause,
    ) -> Outcome<bool> {
        let may_clear = match self.cause(alarm) {
            None => false,
            Some(AlarmCause::Comparison) => true,
            Some(AlarmCause::Request) => by == AlarmCause::Request,
        };
        if may_clear {
            store.remove(TreeId::Meta, &key_of(alarm))?;
            self.raised.remove(&alarm);
        }
        Ok(may_clear)
    }
}

fn key_of(alarm: Alarm) -> Vec<u8> {
    [
        ALARM,
        &alarm.kind.to_be_bytes(),
        &alarm.member.to_be_bytes(),
    ]
    .concat()
}

fn alarm_of(key: &[u8]) -> Option<Alarm> {
    let numbers = key.strip_prefix(ALARM)?;
    let (kind, member) = numbers.split_first_chunk()?;
    Some(Alarm {
        kind: i64::from_be_bytes(*kind),
        member: u64::from_be_bytes(member.try_into().ok()?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::btree::{Store, StoreOptions};
    use crate::command::{LeaseGrant, Put};

    const CAUSES: [AlarmCause; 2] = [AlarmCause::Request, AlarmCause::Comparison];

    fn alarm(kind: i64, member: u64) -> Alarm {
        Alarm { kind, member }
    }

    #[test]
    fn alarms_persist_until_cleared() {
        let mut store = Store::in_memory(StoreOptions::default());
        let mut table = AlarmTable::load(&store).unwrap();
        assert_eq!(table, AlarmTable::default());
        let all = [
            alarm(CORRUPT, u64::MAX),
            alarm(NOSPACE, 0),
            alarm(-1, 7),
            alarm(CORRUPT, 7),
        ];
        for (index, one) in all.into_iter().enumerate() {
            table.raise(&mut store, one, CAUSES[index % 2]).unwrap();
            assert_eq!(AlarmTable::load(&store).unwrap(), table);
        }
        assert_eq!(table.iter().count(), all.len());
        for one in all {
            assert!(table.clear(&mut store, one, AlarmCause::Request).unwrap());
            assert!(!table.clear(&mut store, one, AlarmCause::Request).unwrap());
            assert_eq!(AlarmTable::load(&store).unwrap(), table);
        }
        assert_eq!(table, AlarmTable::default());
    }

    #[test]
    fn the_number_of_alarms_is_limited() {
        let mut store = Store::in_memory(StoreOptions::default());
        let mut table = AlarmTable::default();
        for member in 1..=MAX_ALARMS as u64 {
            assert!(table.can_raise(alarm(77, member)));
            let raised = table.raise(&mut store, alarm(77, member), AlarmCause::Request);
            raised.unwrap();
        }
        assert!(!table.can_raise(alarm(CORRUPT, 0)));
        assert!(table.can_raise(alarm(77, 5)));
        let ended = table.clear(&mut store, alarm(77, 5), AlarmCause::Request);
        assert!(ended.unwrap());
        assert!(table.can_raise(alarm(CORRUPT, 0)));
    }

    #[test]
    fn a_corruption_check_clears_only_its_own_alarms() {
        let mut store = Store::in_memory(StoreOptions::default());
        let mut table = AlarmTable::default();
        let unknown = alarm(CORRUPT, 0);
        for (raised_by, ended) in CAUSES.into_iter().zip([false, true]) {
            table.raise(&mut store, unknown, raised_by).unwrap();
            let by = AlarmCause::Comparison;
            assert_eq!(table.clear(&mut store, unknown, by).unwrap(), ended);
            table
                .clear(&mut store, unknown, AlarmCause::Request)
                .unwrap();
        }
        // A corruption check does not override a client's alarm.
        for cause in CAUSES {
            table.raise(&mut store, unknown, cause).unwrap();
        }
        assert_eq!(table.cause(unknown), Some(AlarmCause::Request));
    }

    #[test]
    fn writes_are_blocked_unless_a_check_identified_the_corrupt_member() {
        let put = Body::Put(Put::default());
        let grant = Body::LeaseGrant(LeaseGrant::default());
        let refused = |kind, member, cause, body: &Body<'_>| {
            let mut store = Store::in_memory(StoreOptions::default());
            let mut table = AlarmTable::default();
            table.raise(&mut store, alarm(kind, member), cause).unwrap();
            table.refusal(Effect::of(body))
        };
        let [request, corruption_check] = CAUSES;
        assert_eq!(refused(CORRUPT, 7, corruption_check, &put), None);
        for (member, cause) in [(7, request), (0, request), (0, corruption_check)] {
            for body in [&put, &grant, &Body::Compact(Default::default())] {
                let expected = Some(Refusal::Corrupt);
                assert_eq!(refused(CORRUPT, member, cause, body), expected);
            }
            let body = Body::ClusterVersion(Default::default());
            assert_eq!(refused(CORRUPT, member, cause, &body), None);
        }
        for body in [&put, &grant] {
            let expected = Some(Refusal::NoSpace);
            assert_eq!(refused(NOSPACE, 7, request, body), expected);
        }
        let delete = Body::DeleteRange(Default::default());
        assert_eq!(refused(NOSPACE, 7, request, &delete), None);
        assert_eq!(refused(77, 7, request, &put), None);
    }

    #[test]
    fn a_row_of_a_later_release_is_refused() {
        let mut store = Store::in_memory(StoreOptions::default());
        let key = key_of(alarm(CORRUPT, 7));
        for row in [&[2, 0][..], &[1, 2], &[1], &[1, 0, 0]] {
            store.insert(TreeId::Meta, &key, row, None, true).unwrap();
            assert!(AlarmTable::load(&store).is_err(), "{row:?}");
        }
    }
}
