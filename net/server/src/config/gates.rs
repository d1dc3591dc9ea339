//! etcd's feature gates, and what each one does in Reeve.

use super::error::InvalidConfig;
use super::load::{Notice, notice};
use super::value::{Setting, Syntax, ValueError, parse_bool};
use reeve_platform::log::Level;
use std::collections::BTreeMap;

/// The parsed value of `--feature-gates`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeatureGates {
    given: BTreeMap<&'static str, bool>,
    /// The gates that were set by the `--experimental-*` flags that preceded them.
    by_flag: BTreeMap<&'static str, bool>,
}

/// A feature's maturity in etcd. Alpha features are off by default, and beta features are on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Alpha,
    Beta,
}

use Stage::{Alpha, Beta};

impl Stage {
    /// The stage's label in metrics.
    fn name(self) -> &'static str {
        match self {
            Alpha => "ALPHA",
            Beta => "BETA",
        }
    }

    /// The name of the gate that provides the value for all gates of this stage that are not set individually.
    fn all(self) -> &'static str {
        match self {
            Alpha => "AllAlpha",
            Beta => "AllBeta",
        }
    }
}

/// A gate's name, its stage, and the reason if it has no effect in Reeve.
type Gate = (&'static str, Stage, Option<&'static str>);

const COMPACT_HASH_CHECK: &str = "CompactHashCheck";
const INITIAL_CORRUPT_CHECK: &str = "InitialCorruptCheck";
const LEASE_CHECKPOINT: &str = "LeaseCheckpoint";
const LEASE_CHECKPOINT_PERSIST: &str = "LeaseCheckpointPersist";
const SET_MEMBER_LOCAL_ADDRESS: &str = "SetMemberLocalAddr";

/// The gates of etcd 3.7, and `NonBlockingDefrag` of etcd 3.8.
const GATES: &[Gate] = &[
    (COMPACT_HASH_CHECK, Alpha, None),
    (
        "FastLeaseKeepAlive",
        Beta,
        Some("lease renewals never wait for the Raft log"),
    ),
    (INITIAL_CORRUPT_CHECK, Alpha, None),
    (LEASE_CHECKPOINT, Alpha, None),
    // Checkpoints are always stored, so this gate gets what it asks for.
    (LEASE_CHECKPOINT_PERSIST, Alpha, None),
    (
        "NonBlockingDefrag",
        Beta,
        Some("defragmentation never blocks requests"),
    ),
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
    /// Whether a starting member compares its data with that of its peers before it serves.
    #[must_use]
    pub fn initial_corrupt_check(&self) -> bool {
        self.is_on(INITIAL_CORRUPT_CHECK)
    }

    /// Whether the corruption check runs at least every `--compact-hash-check-time`.
    #[must_use]
    pub(crate) fn compact_hash_check(&self) -> bool {
        self.is_on(COMPACT_HASH_CHECK)
    }

    /// Whether this member records the remaining TTL of leases while it leads.
    pub(crate) fn lease_checkpoint(&self) -> bool {
        self.is_on(LEASE_CHECKPOINT)
    }

    /// Whether outbound peer connections use this member's advertised address as their source.
    #[must_use]
    pub(crate) fn set_member_local_address(&self) -> bool {
        self.is_on(SET_MEMBER_LOCAL_ADDRESS)
    }

    /// Each gate with the name of its stage, and whether it is on.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&'static str, &'static str, bool)> {
        let gates = GATES.iter().map(|(name, stage, _)| (*name, *stage));
        let all = [Alpha, Beta].map(|stage| (stage.all(), stage));
        gates.chain(all).map(|(name, stage)| {
            let is_on = if name == stage.all() {
                self.given.get(name).copied().unwrap_or_default()
            } else {
                self.value(name, stage)
            };
            (name, stage.name(), is_on)
        })
    }

    fn is_on(&self, name: &str) -> bool {
        let gate = GATES.iter().find(|(known, ..)| *known == name);
        gate.is_some_and(|(_, stage, _)| self.value(name, *stage))
    }

    fn value(&self, name: &str, stage: Stage) -> bool {
        let given = self.given.get(name).or_else(|| self.by_flag.get(name));
        if name == LEASE_CHECKPOINT {
            // Unlike in etcd, it is on unless it is turned off by name: without it, a long lease may never expire.
            return given.copied().unwrap_or(true);
        }
        let given = given.or_else(|| self.given.get(stage.all()));
        given.copied().unwrap_or(stage == Beta)
    }

    pub(super) fn set_by_flag(&mut self, name: &'static str, is_on: bool) {
        self.by_flag.insert(name, is_on);
    }

    /// Whether `--feature-gates` names this gate.
    pub(super) fn is_named(&self, name: &str) -> bool {
        self.given.contains_key(name)
    }

    /// Checks the dependencies between gates. The error is etcd's.
    pub(super) fn check(&self) -> Result<(), InvalidConfig> {
        if self.is_on(LEASE_CHECKPOINT_PERSIST) && !self.is_on(LEASE_CHECKPOINT) {
            Err(InvalidConfig::GateDependency {
                gate: LEASE_CHECKPOINT_PERSIST,
                required: LEASE_CHECKPOINT,
            })
        } else {
            Ok(())
        }
    }

    /// Adds a warning for each gate that was changed but has no effect.
    pub(super) fn warn_about_no_effect(&self, notices: &mut Vec<Notice>) {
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

impl Setting for FeatureGates {
    const SYNTAX: Syntax = Syntax::Text;

    fn empty() -> Self {
        Self::default()
    }

    /// Adds `name=true,name=false` to the gates that are set already.
    fn set(&mut self, text: &str) -> Result<(), ValueError> {
        for pair in text.split(',').filter(|pair| !pair.is_empty()) {
            let Some((name, value)) = pair.split_once('=') else {
                return Err(ValueError::GateWithoutValue(pair.trim().to_owned()));
            };
            let (name, value) = (name.trim(), value.trim());
            let is_on = parse_bool(value).map_err(|_| ValueError::GateSyntax {
                name: name.to_owned(),
                value: value.to_owned(),
            })?;

            let all = [Alpha.all(), Beta.all()].into_iter();
            let mut known = GATES.iter().map(|(known, ..)| *known).chain(all);
            let Some(known) = known.find(|known| *known == name) else {
                return Err(ValueError::UnknownGate(name.to_owned()));
            };
            self.given.insert(known, is_on);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(value: &str) -> Result<FeatureGates, ValueError> {
        let mut gates = FeatureGates::default();
        gates.set(value).map(|()| gates)
    }

    /// Returns the initials of the enabled gates that have an effect in Reeve, and the number of warnings about gates without
    /// effect.
    fn effect(value: &str) -> (String, usize) {
        let gates = read(value).unwrap();
        let all = [
            ('C', gates.compact_hash_check()),
            ('I', gates.initial_corrupt_check()),
            ('L', gates.lease_checkpoint()),
            ('S', gates.set_member_local_address()),
        ];
        let mut notices = Vec::new();
        gates.warn_about_no_effect(&mut notices);
        let on = all.iter().filter(|(_, is_on)| *is_on);
        (on.map(|(letter, _)| *letter).collect(), notices.len())
    }

    #[test]
    fn a_named_gate_overrides_its_stage() {
        for (value, on, warnings) in [
            ("", "L", 0),
            (
                "InitialCorruptCheck=true, CompactHashCheck=T,,LeaseCheckpoint=false",
                "CI",
                0,
            ),
            ("InitialCorruptCheck=true,InitialCorruptCheck=false", "L", 0),
            ("LeaseCheckpoint=true,SetMemberLocalAddr=true", "LS", 0),
            ("AllAlpha=true", "CILS", 2),
            ("InitialCorruptCheck=false,AllAlpha=true", "CLS", 2),
            ("AllAlpha=false,InitialCorruptCheck=true", "IL", 0),
            ("AllBeta=true,FastLeaseKeepAlive=true", "L", 0),
            ("AllBeta=false", "L", 3),
            ("NonBlockingDefrag=true", "L", 0),
            ("NonBlockingDefrag=false", "L", 1),
        ] {
            assert_eq!(effect(value), (on.to_owned(), warnings), "{value}");
        }
    }

    #[test]
    fn errors_have_etcds_messages() {
        for (value, expected) in [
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
            assert_eq!(read(value).unwrap_err().to_string(), expected);
        }
        assert_eq!(read("LeaseCheckpointPersist=true").unwrap().check(), Ok(()));
        let half = read("LeaseCheckpointPersist=true,LeaseCheckpoint=false");
        let half = half.unwrap().check();
        let expected = "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint";
        assert_eq!(half.unwrap_err().to_string(), expected);
    }
}
