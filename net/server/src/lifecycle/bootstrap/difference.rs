//! Describes how `--initial-cluster` differs from a cluster's member list.

use crate::config::urls_equivalent;
use reeve_node::MemberRecord;

/// Lists the members that `ours` lacks and those that only `ours` has, matched by peer URL. `None` if the lists match.
pub(super) fn difference(ours: &[MemberRecord], theirs: &[MemberRecord]) -> Option<String> {
    let lacks = only_in(theirs, ours);
    let has = only_in(ours, theirs);
    let clause = |what: &str, members: Vec<String>| {
        (!members.is_empty()).then(|| format!("{what} {}", members.join(" and ")))
    };
    let clauses = [
        clause("--initial-cluster lacks", lacks),
        clause("--initial-cluster has the extra member", has),
    ];
    let clauses: Vec<String> = clauses.into_iter().flatten().collect();
    (!clauses.is_empty()).then(|| clauses.join("; "))
}

fn only_in(these: &[MemberRecord], those: &[MemberRecord]) -> Vec<String> {
    let is_missing = |member: &&MemberRecord| {
        !those
            .iter()
            .any(|other| urls_equivalent(&other.peer_urls, &member.peer_urls))
    };
    let described = |member: &MemberRecord| {
        let urls = member.peer_urls.join(",");
        match member.name.as_str() {
            "" => urls,
            name => format!("{name}={urls}"),
        }
    };
    these.iter().filter(is_missing).map(described).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(named: &[(&str, u16)]) -> Vec<MemberRecord> {
        let member = |&(name, port): &(&str, u16)| MemberRecord {
            name: name.to_owned(),
            peer_urls: vec![format!("http://127.0.0.1:{port}")],
            ..MemberRecord::bare(port.into())
        };
        named.iter().map(member).collect()
    }

    #[test]
    fn missing_and_extra_members_are_listed() {
        let theirs = members(&[("a", 1), ("", 2), ("c", 3)]);
        assert_eq!(difference(&theirs, &theirs), None);
        let other_names = members(&[("x", 3), ("y", 2), ("z", 1)]);
        assert_eq!(difference(&other_names, &theirs), None);
        let ours = members(&[("a", 1), ("d", 4)]);
        assert_eq!(
            difference(&ours, &theirs).unwrap(),
            "--initial-cluster lacks http://127.0.0.1:2 and c=http://127.0.0.1:3; --initial-cluster has the extra member \
             d=http://127.0.0.1:4"
        );
    }
}
