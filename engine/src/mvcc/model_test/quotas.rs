//! Runs random requests under random quotas on prefixes. The model decides by executing a request on a copy and summing all keys.

use super::member::{Backing, Conditions};
use super::model::Model;
use super::{Driver, operations, seed};
use crate::command::{Body, Header, QuotaChange, ValueEncoding};
use crate::mvcc::ResponseMode;
use crate::quota::{Amount, KEY_OVERHEAD_BYTES, PrefixQuota, QuotaUnit};
use crate::rows::Refusal;
use std::collections::{BTreeMap, BTreeSet};

/// Some of these overlap.
const PREFIXES: [&[u8]; 8] = [b"\0", b"a", b"aa", b"b", b"c\xff", b"cd", b"d", b"\xff"];

struct QuotaDriver {
    driver: Driver,
    limits: BTreeMap<&'static [u8], Amount>,
    /// How many writes were refused, and how many were accepted although a prefix that they put to was full.
    refused: u64,
    accepted_when_full: u64,
}

fn usage(model: &Model, prefix: &[u8]) -> Amount {
    let mut usage = Amount::default();
    for pair in model.at(i64::MAX).values() {
        if pair.key.starts_with(prefix) {
            usage.keys += 1;
            usage.bytes += KEY_OVERHEAD_BYTES + (pair.key.len() + pair.value.len()) as u64;
        }
    }
    usage
}

fn exceeds(before: Amount, after: Amount, limit: Amount, unit: QuotaUnit) -> bool {
    let [before, after, limit] = [before, after, limit].map(|amount| match unit {
        QuotaUnit::Bytes => amount.bytes,
        QuotaUnit::Keys => amount.keys,
    });
    limit != 0 && after > limit && after > before
}

impl QuotaDriver {
    fn quotas(&self) -> &[PrefixQuota] {
        self.driver.member.quotas().all()
    }

    /// Applies a command on both members, whose slices and page faults differ.
    fn execute(&mut self, body: &Body<'_>) -> Result<(), Refusal> {
        let driver = &mut self.driver;
        let encodings = [ValueEncoding::Plain, ValueEncoding::Compressed];
        let encoding = *driver.generator.random.pick(&encodings);
        let command = driver.encoder.encode_as(&Header::default(), body, encoding);
        let command = command.unwrap();

        let outcome = driver.member.execute(&command, ResponseMode::Wanted);
        let replicated = driver.follower.execute(&command, ResponseMode::Unwanted);
        let outcome = outcome.map(drop);
        assert_eq!(replicated.map(drop), outcome);
        assert_eq!(driver.follower.state(), driver.member.state());
        assert_eq!(driver.follower.quotas().all(), driver.member.quotas().all());
        outcome
    }

    fn change_quota(&mut self) {
        let random = &mut self.driver.generator.random;
        let prefix = *random.pick(&PREFIXES);
        let limit = Amount {
            bytes: random.below(4).min(1) * random.below(3000),
            keys: random.below(2) * random.below(10),
        };
        let overlaps = |other: &[u8]| {
            other != prefix && (other.starts_with(prefix) || prefix.starts_with(other))
        };

        if limit == Amount::default() {
            self.limits.remove(prefix);
            self.count(prefix, limit).unwrap();
        } else if !self.limits.keys().any(|other| overlaps(other)) {
            self.limits.insert(prefix, limit);
            self.count(prefix, limit).unwrap();
        } else if self.quotas().iter().any(|other| overlaps(&other.prefix)) {
            assert_eq!(self.count(prefix, limit), Err(Refusal::InvalidQuota));
        }
    }

    fn count(&mut self, prefix: &[u8], limit: Amount) -> Result<(), Refusal> {
        let count_keys = self.driver.generator.random.below(4);
        self.execute(&Body::Quota(QuotaChange {
            prefix,
            limit,
            count_keys,
        }))
    }

    /// Takes the next step of the leader, which sets missing quotas and counts their keys.
    fn continue_counting(&mut self) {
        let table = self.driver.member.quotas();
        let is_counted = |prefix| table.get(prefix).is_some_and(PrefixQuota::is_counted);
        let mut limits = self.limits.iter();
        if let Some((&prefix, &limit)) = limits.find(|(prefix, _)| !is_counted(prefix)) {
            self.count(prefix, limit).unwrap();
        }
    }

    fn write(&mut self) {
        let model = &self.driver.model;
        let body = self.driver.generator.body(model, 100);
        let mut next = model.clone();
        let expected = next.execute(&body).map(drop);

        let changes = next.history.iter();
        let changes = Vec::from_iter(changes.filter(|change| change.main > model.revision));
        let changed_keys = BTreeSet::from_iter(changes.iter().map(|change| &change.key));
        let changes_a_key_twice = changed_keys.len() < changes.len();
        let (mut excesses, mut is_certain, mut puts_when_full) = (Vec::new(), false, false);
        for (number, quota) in self.quotas().iter().enumerate() {
            let [before, after] = [model, &next].map(|model| usage(model, &quota.prefix));
            for unit in [QuotaUnit::Bytes, QuotaUnit::Keys] {
                if exceeds(before, after, quota.limit, unit) {
                    excesses.push(Refusal::OverQuota { number, unit });
                    is_certain |= quota.is_counted();
                }
            }
            let mut puts = changes.iter().filter(|change| change.pair.is_some());
            puts_when_full |= (1..=before.keys).contains(&quota.limit.keys)
                && puts.any(|change| change.key.starts_with(&quota.prefix));
        }

        match self.execute(&body) {
            Err(refusal @ Refusal::OverQuota { .. }) => {
                let is_justified = excesses.contains(&refusal) || changes_a_key_twice;
                assert!(is_justified, "{body:?} was refused needlessly");
                self.refused += 1;
            }
            outcome => {
                assert_eq!(outcome, expected, "{body:?}");
                assert!(!is_certain, "{body:?} has exceeded {excesses:?}");
                self.accepted_when_full += u64::from(puts_when_full);
                self.driver.model = next;
            }
        }
    }

    fn check_usage(&mut self) {
        let model = &self.driver.model;
        assert_eq!(self.driver.member.state().revision, model.revision);
        for quota in self.quotas() {
            assert_eq!(Some(&quota.limit), self.limits.get(&quota.prefix[..]));
            let actual = usage(model, &quota.prefix);
            if quota.is_counted() {
                assert_eq!(quota.used, actual, "{quota:?}");
            } else {
                assert!(quota.used.bytes <= actual.bytes && quota.used.keys <= actual.keys);
            }
        }
    }

    /// Restarts a member, or sends its store to another one.
    fn restart(&mut self) {
        let before = self.quotas().to_vec();
        self.driver.member.reopen();
        assert_eq!(self.quotas(), before);
        self.driver.follower.transfer_snapshot();
    }

    /// A restored store has the keys and the settings, but no usage.
    fn restore(&mut self) {
        self.driver.member.restore(&self.driver.model);
        self.driver.follower.restore(&self.driver.model);
        assert!(self.quotas().is_empty());
    }
}

fn drive(seed: u64, operations: u64, conditions: Conditions) {
    println!("seed {seed}, {operations} operations, {conditions:?}");
    let mut quotas = QuotaDriver {
        driver: Driver::new(seed, 80, 100, conditions),
        limits: BTreeMap::new(),
        refused: 0,
        accepted_when_full: 0,
    };
    for _ in 0..operations {
        match quotas.driver.generator.random.below(400) {
            0 if matches!(conditions.backing, Backing::Memory) => quotas.restore(),
            1 | 2 => quotas.restart(),
            3..25 => quotas.change_quota(),
            25..90 => quotas.continue_counting(),
            _ => quotas.write(),
        }
        quotas.check_usage();
    }

    let (revision, pairs) = (
        quotas.driver.model.revision,
        quotas.driver.model.at(i64::MAX),
    );
    quotas.driver.member.check_all(revision, &pairs);
    assert!(quotas.refused > 0 && quotas.accepted_when_full > 0);
}

#[test]
fn usage_and_refusals_match_the_model_through_faults_and_restores() {
    let conditions = Conditions {
        faults_one_in: 5,
        budget: 3,
        compaction_one_in: 3,
        backing: Backing::Memory,
    };
    drive(seed() + 100, operations(100), conditions);
}

#[test]
fn usage_survives_checkpoints_and_the_replay_of_the_log() {
    let conditions = Conditions {
        faults_one_in: 40,
        budget: 50,
        compaction_one_in: 3,
        backing: Backing::File {
            cache_pages: 32,
            checkpoint_one_in: 20,
        },
    };
    drive(seed() + 101, operations(50), conditions);
}
