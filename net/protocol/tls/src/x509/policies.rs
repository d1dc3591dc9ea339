//! Certificate policies (RFC 5280, section 6.1).
//!
//! etcd accepts any policy, so a chain fails only if a CA requires an explicit policy and none is valid along the whole chain.
//! Deciding that needs only the deepest level of the RFC's policy tree, which is kept as a set.

use super::{Certificate, Rejection};
use std::collections::BTreeSet;
use x509_parser::prelude::ParsedExtension;

/// The encoded OID 2.5.29.32.0.
const ANY_POLICY: &[u8] = &[0x55, 0x1d, 0x20, 0];

/// A certificate's policy extensions. Policies are encoded OIDs.
#[derive(Debug, Default)]
pub(super) struct Policies {
    asserted: BTreeSet<Vec<u8>>,
    /// Policy mappings, as pairs of issuer policy and subject policy.
    mappings: Vec<(Vec<u8>, Vec<u8>)>,
    require_explicit: Option<u32>,
    inhibit_mapping: Option<u32>,
    inhibit_any: Option<u32>,
}

impl Policies {
    /// Records a policy-related extension, and ignores any other.
    pub(super) fn add(&mut self, extension: &ParsedExtension<'_>) -> Result<(), Rejection> {
        match extension {
            ParsedExtension::CertificatePolicies(policies) => {
                for policy in policies {
                    if !self.asserted.insert(policy.policy_id.as_bytes().to_vec()) {
                        return Err(Rejection::Malformed("duplicate certificate policy"));
                    }
                }
            }
            ParsedExtension::PolicyMappings(all) => {
                self.mappings.extend(all.mappings.iter().map(|mapping| {
                    let (from, to) = (
                        &mapping.issuer_domain_policy,
                        &mapping.subject_domain_policy,
                    );
                    (from.as_bytes().to_vec(), to.as_bytes().to_vec())
                }));
            }
            ParsedExtension::PolicyConstraints(constraints) => {
                self.require_explicit = constraints.require_explicit_policy;
                self.inhibit_mapping = constraints.inhibit_policy_mapping;
            }
            ParsedExtension::InhibitAnyPolicy(inhibit) => {
                self.inhibit_any = Some(inhibit.skip_certs)
            }
            _ => {}
        }
        Ok(())
    }

    /// The policies that stay valid at this certificate, given those that its issuer expects.
    fn valid<'a>(&'a self, expected: &BTreeSet<&'a [u8]>, allows_any: bool) -> BTreeSet<&'a [u8]> {
        let asserted = self.asserted.iter().map(Vec::as_slice);
        let mut valid: BTreeSet<_> = asserted
            .filter(|policy| *policy != ANY_POLICY)
            .filter(|policy| expected.contains(policy) || expected.contains(ANY_POLICY))
            .collect();
        if allows_any && self.asserted.contains(ANY_POLICY) {
            valid.extend(expected);
        }
        valid
    }
}

/// Checks the policies of a chain, which is ordered from the leaf to the root. The root's own policy extensions are ignored.
pub(super) fn check(chain: &[&Certificate]) -> Result<(), Rejection> {
    let [leaf, intermediates @ .., _root] = chain else {
        return Ok(());
    };
    // The `explicit_policy`, `policy_mapping` and `inhibit_anyPolicy` counters of RFC 5280. Each is the number of certificates that
    // may follow before its restriction applies.
    let (mut explicit, mut mapping, mut any) = (u32::MAX, u32::MAX, u32::MAX);
    let mut expected = BTreeSet::from([ANY_POLICY]);
    for certificate in intermediates.iter().rev() {
        let policies = &certificate.extensions.policies;
        let is_self_issued = certificate.raw_subject == certificate.raw_issuer;
        let valid = policies.valid(&expected, any > 0 || is_self_issued);
        expected.clone_from(&valid);
        for (from, to) in &policies.mappings {
            if from == ANY_POLICY || to == ANY_POLICY {
                return Err(Rejection::Policies);
            }
            expected.remove(from.as_slice());
        }
        let mapped = policies
            .mappings
            .iter()
            .filter(|(from, _)| mapping > 0 && valid.contains(from.as_slice()));
        expected.extend(mapped.map(|(_, to)| to.as_slice()));
        let advance = |counter: u32, limit: Option<u32>| {
            let counter = counter.saturating_sub((!is_self_issued).into());
            counter.min(limit.unwrap_or(u32::MAX))
        };
        explicit = advance(explicit, policies.require_explicit);
        mapping = advance(mapping, policies.inhibit_mapping);
        any = advance(any, policies.inhibit_any);
    }
    let policies = &leaf.extensions.policies;
    let is_required = explicit <= 1 || policies.require_explicit == Some(0);
    if is_required && policies.valid(&expected, any > 0).is_empty() {
        return Err(Rejection::Policies);
    }
    Ok(())
}
