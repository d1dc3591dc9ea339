//! Applies the membership changes in a WAL.
//!
//! etcd validates a change when it applies it, so the WAL also holds the changes that it rejected. Two of its rules are not
//! recorded in its files (see [`Rules`]). The changes are therefore replayed under every possible set of rules, and the result
//! counts only if all sets that fit the log agree.

use super::{Attributes, Membership};
use crate::etcd::messages::{CONF_CHANGE, ConfChange, Entry, NORMAL};
use crate::etcd::release::Publication;
use prost::Message as _;
use reeve_engine::members::MemberRecord;
use std::collections::BTreeSet;

const ADD: i32 = 0;
const REMOVE: i32 = 1;
const UPDATE: i32 = 2;
const ADD_LEARNER: i32 = 3;

/// What a log entry asks for.
#[derive(Clone, Debug)]
pub(super) enum Action {
    Add(MemberRecord),
    Promote,
    Update { peer_urls: Vec<String> },
    Remove,
    Publish { name: String },
}

/// A log entry that concerns the member `member`.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) index: u64,
    pub(super) member: u64,
    pub(super) action: Action,
}

/// A membership change that etcd would not have written.
#[derive(Debug)]
pub(super) struct Malformed;

impl Change {
    /// Returns `None` if the entry does not concern a member.
    pub(super) fn decode(entry: &Entry) -> Result<Option<Self>, Malformed> {
        let index = entry.index;
        if entry.kind == NORMAL {
            return Ok(Publication::decode(entry).map(|publication| Change {
                index,
                member: publication.member,
                action: Action::Publish {
                    name: publication.name,
                },
            }));
        }
        let change = ConfChange::decode(&entry.data[..]).ok();
        let change = change.filter(|_| entry.kind == CONF_CHANGE);
        let change = change.ok_or(Malformed)?;
        let attributes = serde_json::from_slice::<Attributes>(&change.context);
        let action = match (change.kind, attributes) {
            (REMOVE, _) => Action::Remove,
            (ADD, Ok(attributes)) if attributes.promote => Action::Promote,
            (ADD | ADD_LEARNER, Ok(attributes)) => Action::Add(attributes.record(change.member)),
            (UPDATE, Ok(attributes)) => Action::Update {
                peer_urls: attributes.peer_urls.unwrap_or_default(),
            },
            _ => return Err(Malformed),
        };
        Ok(Some(Change {
            index,
            member: change.member,
            action,
        }))
    }

    /// Whether the change makes its member a voter, if etcd accepts it.
    pub(super) fn adds_voter(&self) -> bool {
        match &self.action {
            Action::Add(member) => !member.learner,
            action => matches!(action, Action::Promote),
        }
    }
}

/// The rules that depend on etcd's flags and patch release.
#[derive(Clone, Copy, Debug)]
struct Rules {
    max_learners: usize,
    /// Older patch releases list a learner as a voter after `member update`. It remains a learner in Raft, but no longer counts
    /// towards the limit, and cannot be promoted.
    update_hides_learner: bool,
}

/// What is known about the etcd that applied the changes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Etcd {
    /// Before etcd 3.6, the limit is always one learner.
    pub(super) has_max_learners_flag: bool,
    /// Whether [`Rules::update_hides_learner`] is possible.
    pub(super) may_hide_learners: bool,
}

/// The membership at some point in the log.
#[derive(Clone, Debug, Default)]
pub(super) struct State {
    pub(super) membership: Membership,
    /// The learners that etcd lists as voters.
    pub(super) hidden_learners: BTreeSet<u64>,
    /// Whether a change was rejected only because of the learner limit.
    has_reached_limit: bool,
}

impl State {
    pub(super) fn new(membership: Membership) -> Self {
        State {
            membership,
            ..State::default()
        }
    }

    /// The membership after `changes`. Returns `None` if the log does not determine it.
    pub(super) fn replay(&self, changes: &[Change], commit: u64, etcd: Etcd) -> Option<Membership> {
        // etcd refuses to start with more learners than its limit.
        let lowest_limit = if etcd.has_max_learners_flag {
            self.listed_learners().max(1)
        } else {
            1
        };
        let mut result: Option<Membership> = None;
        for update_hides_learner in [false, etcd.may_hide_learners] {
            for max_learners in lowest_limit.. {
                let rules = Rules {
                    max_learners,
                    update_hides_learner,
                };
                let mut state = self.clone();
                if state.apply_all(changes, commit, rules) {
                    let outcome = state.membership;
                    let agreed = result.get_or_insert_with(|| outcome.clone());
                    if agreed.members != outcome.members || agreed.voter_sets != outcome.voter_sets
                    {
                        return None;
                    }
                    // IDs are not reused, so it does no harm to treat one that was never added as removed.
                    agreed.removed.extend(outcome.removed);
                }
                if !(etcd.has_max_learners_flag && state.has_reached_limit) {
                    break;
                }
            }
        }
        result
    }

    /// Returns `false` if the log contradicts `rules`: a member has started although it was never added.
    fn apply_all(&mut self, changes: &[Change], commit: u64, rules: Rules) -> bool {
        for change in changes {
            let membership = &mut self.membership;
            if matches!(change.action, Action::Publish { .. }) {
                let id = &change.member;
                if !membership.members.contains_key(id) && !membership.removed.contains(id) {
                    return false;
                }
            } else if change.index > commit {
                membership.voter_sets.push(membership.voters());
            }
            self.apply(change, rules);
        }
        self.membership.voter_sets.push(self.membership.voters());
        true
    }

    /// Applies a change, unless etcd would reject it.
    fn apply(&mut self, change: &Change, rules: Rules) {
        let id = change.member;
        let is_at_limit = self.listed_learners() >= rules.max_learners;
        let Membership {
            members, removed, ..
        } = &mut self.membership;
        let urls = match &change.action {
            Action::Add(MemberRecord { peer_urls, .. }) | Action::Update { peer_urls } => {
                &peer_urls[..]
            }
            _ => &[],
        };
        let others = members.values().filter(|other| other.id != id);
        let mut taken_urls = others.flat_map(|other| &other.peer_urls);
        if removed.contains(&id) || taken_urls.any(|url| urls.contains(url)) {
            return;
        }
        match (&change.action, members.get_mut(&id)) {
            (Action::Add(new), None) if new.learner && is_at_limit => self.has_reached_limit = true,
            (Action::Add(new), None) => {
                members.insert(id, new.clone());
            }
            (Action::Promote, Some(member)) if !self.hidden_learners.contains(&id) => {
                member.learner = false;
            }
            (Action::Update { peer_urls }, Some(member)) => {
                member.peer_urls.clone_from(peer_urls);
                if member.learner && rules.update_hides_learner {
                    self.hidden_learners.insert(id);
                }
            }
            (Action::Remove, Some(_)) => {
                members.remove(&id);
                removed.insert(id);
            }
            (Action::Publish { name }, Some(member)) => member.name.clone_from(name),
            _ => {}
        }
    }

    fn listed_learners(&self) -> usize {
        let members = self.membership.members.values();
        members
            .filter(|member| member.learner && !self.hidden_learners.contains(&member.id))
            .count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ETCD_3_5: Etcd = Etcd {
        has_max_learners_flag: false,
        may_hide_learners: true,
    };
    const ETCD_3_7: Etcd = Etcd {
        has_max_learners_flag: true,
        may_hide_learners: false,
    };

    /// Replays a script such as `learner 2 b, promote 2` on a cluster whose only member has ID 1 and URL `a`. Returns the members
    /// as ID and URL, with a `*` for a learner.
    fn replay(etcd: Etcd, script: &str) -> Option<String> {
        let script = format!("voter 1 a, {script}");
        let change = |(line, index): (&str, u64)| {
            let words: Vec<&str> = line.split(' ').collect();
            let member = words[1].parse().unwrap();
            let peer_urls = words[2..].iter().map(|url| (*url).to_owned()).collect();
            let action = match words[0] {
                "promote" => Action::Promote,
                "remove" => Action::Remove,
                "update" => Action::Update { peer_urls },
                "start" => Action::Publish {
                    name: String::new(),
                },
                role => Action::Add(MemberRecord {
                    peer_urls,
                    learner: role == "learner",
                    ..MemberRecord::bare(member)
                }),
            };
            Change {
                index,
                member,
                action,
            }
        };
        let changes: Vec<Change> = script.split(", ").zip(1..).map(change).collect();
        let membership = State::default().replay(&changes, u64::MAX, etcd)?;
        let members = membership.members.values().map(|member| {
            let mark = if member.learner { "*" } else { "" };
            format!("{}{}{mark}", member.id, member.peer_urls[0])
        });
        Some(members.collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn changes_that_every_etcd_rejects_have_no_effect() {
        for (script, expected) in [
            ("voter 2 a, learner 3 a", "1a"),
            ("voter 1 b, learner 1 c", "1a"),
            ("voter 2 b, remove 2, voter 2 b", "1a"),
            ("promote 1, promote 2, update 2 b", "1a"),
            ("remove 2, voter 2 b", "1a 2b"),
            ("voter 2 b, update 2 a, update 1 c", "1c 2b"),
            ("learner 2 b, promote 2, learner 3 c", "1a 2b 3c*"),
        ] {
            for etcd in [ETCD_3_5, ETCD_3_7] {
                assert_eq!(replay(etcd, script).as_deref(), Some(expected), "{script}");
            }
        }
    }

    #[test]
    fn the_learner_limit_is_one_or_follows_from_later_entries() {
        for (later, before_3_6, since_3_6) in [
            ("", Some("1a 2b*"), None),
            (", voter 4 c", Some("1a 2b* 4c"), None),
            (", voter 4 c, start 4", Some("1a 2b* 4c"), Some("1a 2b* 4c")),
            (", voter 4 c, start 3", None, Some("1a 2b* 3c*")),
            (", remove 3", Some("1a 2b*"), Some("1a 2b*")),
        ] {
            let script = format!("learner 2 b, learner 3 c{later}");
            assert_eq!(replay(ETCD_3_5, &script).as_deref(), before_3_6, "{script}");
            assert_eq!(replay(ETCD_3_7, &script).as_deref(), since_3_6, "{script}");
        }
    }

    #[test]
    fn what_follows_the_update_of_a_learner_depends_on_the_patch_release() {
        for (later, expected) in [
            ("", Some("1a 2c*")),
            (", promote 2", None),
            (", learner 3 d", None),
            (", learner 3 d, start 3", Some("1a 2c* 3d*")),
        ] {
            let script = format!("learner 2 b, update 2 c{later}");
            assert_eq!(replay(ETCD_3_5, &script).as_deref(), expected, "{script}");
        }
        let promoted = replay(ETCD_3_7, "learner 2 b, update 2 c, promote 2");
        assert_eq!(promoted.as_deref(), Some("1a 2c"));
    }
}
