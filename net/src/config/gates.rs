//! etcd's feature gates: which there are, and what the ones mean that Reeve has a use for.

use super::flags::parse_switch;
use super::load::{Notice, notice};
use crate::log::Level;
use std::collections::BTreeMap;

/// What `--feature-gates` says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeatureGates {
    given: BTreeMap<&'static str, bool>,
}

/// How far a feature has come in etcd: one that is young is off unless somebody wants it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Alpha,
    Beta,
}

use Stage::{Alpha, Beta};

impl Stage {
    /// As metrics have it.
    fn name(self) -> &'static str {
        match self {
            Alpha => "ALPHA",
            Beta => "BETA",
        }
    }

    /// The gate that stands for all of this stage that are not named.
    fn all(self) -> &'static str {
        match self {
            Alpha => "AllAlpha",
            Beta => "AllBeta",
        }
    }
}

/// A gate, its stage, and why it changes nothing in Reeve, if it does not.
type Gate = (&'static str, Stage, Option<&'static str>);

const COMPACT_HASH_CHECK: &str = "CompactHashCheck";
const INITIAL_CORRUPT_CHECK: &str = "InitialCorruptCheck";
const LEASE_CHECKPOINT: &str = "LeaseCheckpoint";
const LEASE_CHECKPOINT_PERSIST: &str = "LeaseCheckpointPersist";
const SET_MEMBER_LOCAL_ADDRESS: &str = "SetMemberLocalAddr";

const WHOLE_TIME: &str = "after a change of the leader a lease has its whole time again";

/// The gates of etcd 3.7.
const GATES: &[Gate] = &[
    (COMPACT_HASH_CHECK, Alpha, None),
    (
        "FastLeaseKeepAlive",
        Beta,
        Some("lease renewals never wait for the Raft log"),
    ),
    (INITIAL_CORRUPT_CHECK, Alpha, None),
    (LEASE_CHECKPOINT, Alpha, Some(WHOLE_TIME)),
    (LEASE_CHECKPOINT_PERSIST, Alpha, Some(WHOLE_TIME)),
    (
        "PriorityRequest",
        Alpha,
        Some("lease expiry is not delayed by other requests"),
    ),
    (SET_MEMBER_LOCAL_ADDRESS, Alpha, None),
    (
        "StopGRPCServiceOnDefrag",
        Alpha,
        Some("requests are served during defragmentation"),
    ),
    (
        "TxnModeWriteWithSharedBuffer",
        Beta,
        Some("Reeve has no transaction read buffer"),
    ),
];

impl FeatureGates {
    /// Whether a member that starts compares what it has stored with the others before it serves.
    #[must_use]
    pub fn initial_corrupt_check(&self) -> bool {
        self.is_on(INITIAL_CORRUPT_CHECK)
    }

    /// Whether the states of the members are compared at least as often as `--compact-hash-check-time` says.
    #[must_use]
    pub fn compact_hash_check(&self) -> bool {
        self.is_on(COMPACT_HASH_CHECK)
    }

    /// Whether connections to other members come from the address that they know this one by.
    #[must_use]
    pub fn set_member_local_address(&self) -> bool {
        self.is_on(SET_MEMBER_LOCAL_ADDRESS)
    }

    /// Each gate with the name of its stage, and whether it is on.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&'static str, &'static str, bool)> {
        let gates = GATES.iter().map(|(name, stage, _)| (*name, *stage));
        let all = [Alpha, Beta].map(|stage| (stage.all(), stage));
        gates.chain(all).map(|(name, stage)| {
            let is_on = match name == stage.all() {
                true => self.given.get(name).copied().unwrap_or_default(),
                false => self.value(name, stage),
            };
            (name, stage.name(), is_on)
        })
    }

    fn is_on(&self, name: &str) -> bool {
        let gate = GATES.iter().find(|(known, ..)| *known == name);
        gate.is_some_and(|(_, stage, _)| self.value(name, *stage))
    }

    fn value(&self, name: &str, stage: Stage) -> bool {
        let given = self.given.get(name).or_else(|| self.given.get(stage.all()));
        given.copied().unwrap_or(stage == Beta)
    }

    /// The error is etcd's text.
    pub(super) fn check(&self) -> Result<(), String> {
        match self.is_on(LEASE_CHECKPOINT_PERSIST) && !self.is_on(LEASE_CHECKPOINT) {
            true => Err(format!(
                "enabling feature gate {LEASE_CHECKPOINT_PERSIST} requires enabling feature gate {LEASE_CHECKPOINT}"
            )),
            false => Ok(()),
        }
    }

    /// Notes which of them were changed in vain.
    pub(super) fn name_idle(&self, notices: &mut Vec<Notice>) {
        for (name, stage, reason) in GATES {
            let is_changed = self.value(name, *stage) != (*stage == Beta);
            if let Some(reason) = reason.filter(|_| is_changed) {
                let message = format!("the feature gate {name} has no effect in Reeve");
                let fields = vec![("reason", reason.to_owned())];
                notices.push(notice(Level::Warn, message, fields));
            }
        }
    }
}

/// Applies `name=true,name=false` to the gates, with etcd's texts for what is wrong.
pub(super) fn set(gates: &mut FeatureGates, value: &str) -> Result<(), String> {
    for pair in value.split(',').filter(|pair| !pair.is_empty()) {
        let Some((name, switch)) = pair.split_once('=') else {
            return Err(format!("missing bool value for {}", pair.trim()));
        };
        let (name, switch) = (name.trim(), switch.trim());
        let is_on = parse_switch(switch).map_err(|_| {
            format!(
                "invalid value of {name}={switch}, err: strconv.ParseBool: parsing {switch:?}: invalid syntax"
            )
        })?;
        let all = [Alpha.all(), Beta.all()].into_iter();
        let mut known = GATES.iter().map(|(known, ..)| *known).chain(all);
        let Some(known) = known.find(|known| *known == name) else {
            return Err(format!("unrecognized feature gate: {name}"));
        };
        gates.given.insert(known, is_on);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(value: &str) -> Result<FeatureGates, String> {
        let mut gates = FeatureGates::default();
        set(&mut gates, value).map(|()| gates)
    }

    /// The gates with an effect that are on, by their first letters, and how many are changed in vain.
    fn effect(value: &str) -> (String, usize) {
        let gates = read(value).unwrap();
        let all = [
            ('C', gates.compact_hash_check()),
            ('I', gates.initial_corrupt_check()),
            ('S', gates.set_member_local_address()),
        ];
        let mut notices = Vec::new();
        gates.name_idle(&mut notices);
        let on = all.iter().filter(|(_, is_on)| *is_on);
        (on.map(|(letter, _)| *letter).collect(), notices.len())
    }

    #[test]
    fn what_is_named_counts_before_all_of_its_stage() {
        for (value, on, idle) in [
            ("", "", 0),
            (
                "InitialCorruptCheck=true, CompactHashCheck=T,,LeaseCheckpoint=false",
                "CI",
                0,
            ),
            ("InitialCorruptCheck=true,InitialCorruptCheck=false", "", 0),
            ("LeaseCheckpoint=true,SetMemberLocalAddr=true", "S", 1),
            ("AllAlpha=true", "CIS", 4),
            ("InitialCorruptCheck=false,AllAlpha=true", "CS", 4),
            ("AllAlpha=false,InitialCorruptCheck=true", "I", 0),
            ("AllBeta=true,FastLeaseKeepAlive=true", "", 0),
            ("AllBeta=false", "", 2),
        ] {
            assert_eq!(effect(value), (on.to_owned(), idle), "{value}");
        }
    }

    #[test]
    fn what_is_wrong_is_told_in_etcds_words() {
        for (value, told) in [
            (
                "InitialCorruptCheck",
                "missing bool value for InitialCorruptCheck",
            ),
            (
                "CompactHashCheck=yes",
                "invalid value of CompactHashCheck=yes, err: strconv.ParseBool: parsing \"yes\": invalid syntax",
            ),
            ("Nonsense=true", "unrecognized feature gate: Nonsense"),
        ] {
            assert_eq!(read(value), Err(told.to_owned()));
        }
        let half = read("LeaseCheckpointPersist=true").unwrap().check();
        let told = "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint";
        assert_eq!(half, Err(told.to_owned()));
    }
}
