//! Selects the backups to delete after a new one is stored.

use crate::name::Name;

/// The backups to delete so that the `keep` most recent remain. The new backup `created` counts toward `keep` and is never deleted.
/// Backups with a higher revision than `created` are kept too, because they show that the cluster has lost data or been recreated,
/// possibly unnoticed.
pub(crate) fn expired(mut names: Vec<Name>, keep: u32, created: &Name) -> Vec<Name> {
    names.retain(|name| name != created && name.revision <= created.revision);
    // Backups dated in the future come from a wrong clock, and are deleted first.
    names.sort_unstable_by_key(|name| (name.time <= created.time, *name));
    let others = (keep as usize).saturating_sub(1);
    names.truncate(names.len().saturating_sub(others));
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use time::OffsetDateTime;

    fn name(seconds: i64, revision: i64) -> Name {
        Name {
            time: OffsetDateTime::from_unix_timestamp(seconds).unwrap(),
            revision,
        }
    }

    #[test]
    fn the_oldest_are_deleted() {
        let all = [(1, 5), (2, 5), (3, 7), (4, 9)].map(|(time, revision)| name(time, revision));
        let deleted = |keep| expired(all.to_vec(), keep, &all[3]);
        assert_eq!(deleted(1), all[..3]);
        assert_eq!(deleted(3), all[..1]);
        assert!(deleted(4).is_empty() && deleted(100).is_empty());
    }

    #[test]
    fn backups_with_a_higher_revision_are_kept() {
        let old = [name(1, 500), name(2, 600)];
        let new = [name(3, 1), name(4, 2), name(5, 3)];
        let all = [&old[..], &new].concat();
        assert_eq!(expired(all.clone(), 1, &new[2]), new[..2]);
        assert_eq!(expired(all, 2, &new[2]), new[..1]);
    }

    #[test]
    fn future_dated_backups_do_not_displace_the_new_one() {
        let (future, past, new) = (name(1 << 33, 2), name(1, 1), name(5, 3));
        assert_eq!(expired(vec![past, new, future], 1, &new), [future, past]);
        assert_eq!(expired(vec![past, new, future], 2, &new), [future]);
    }
}
