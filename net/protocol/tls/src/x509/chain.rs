//! Building a chain from a leaf certificate to a trusted one.

use super::{Certificate, Purpose, Rejection, policies};

/// Limits the CPU time that an unauthenticated peer can consume. A legitimate chain needs one signature check per CA.
const MAX_SIGNATURE_CHECKS: u32 = 32;

/// The trusted certificates.
#[derive(Debug)]
pub(crate) struct TrustStore(pub(crate) Vec<Certificate>);

impl TrustStore {
    /// Checks that a valid chain leads from `leaf` to a trusted certificate. `now` is in Unix time.
    pub(crate) fn verify(
        &self,
        leaf: &Certificate,
        intermediates: &[Certificate],
        purpose: Purpose,
        now: i64,
    ) -> Result<(), Rejection> {
        leaf.check_usable(purpose, now)?;
        if self.0.iter().any(|trusted| trusted.der == leaf.der) {
            return Ok(());
        }
        let mut search = Search {
            roots: &self.0,
            intermediates,
            purpose,
            now,
            checks_left: MAX_SIGNATURE_CHECKS,
            chain: vec![leaf],
        };
        search.complete(leaf)
    }
}

/// A depth-first search for a valid chain. With renewed or cross-signed CAs, a certificate can have several possible issuers.
struct Search<'a> {
    roots: &'a [Certificate],
    intermediates: &'a [Certificate],
    purpose: Purpose,
    now: i64,
    checks_left: u32,
    /// The chain so far, starting at the leaf.
    chain: Vec<&'a Certificate>,
}

impl<'a> Search<'a> {
    /// Extends the chain, which ends with `child`, to a root. If that fails, reports why the likeliest issuer was rejected.
    fn complete(&mut self, child: &Certificate) -> Result<(), Rejection> {
        let mut first_failure = None;
        for (issuer, is_root) in self.candidates(child) {
            let Some(checks_left) = self.checks_left.checked_sub(1) else {
                return Err(Rejection::SignatureLimit);
            };
            self.checks_left = checks_left;
            match self.complete_through(child, issuer, is_root) {
                Ok(()) => return Ok(()),
                Err(Rejection::SignatureLimit) => return Err(Rejection::SignatureLimit),
                Err(Rejection::UnknownAuthority) => {}
                Err(failure) => first_failure = first_failure.or(Some(failure)),
            }
        }
        Err(first_failure.unwrap_or(Rejection::UnknownAuthority))
    }

    /// The possible issuers of `child`, each with whether it is a root. Issuers that match its authority key identifier come first.
    fn candidates(&self, child: &Certificate) -> Vec<(&'a Certificate, bool)> {
        let roots = self.roots.iter().map(|root| (root, true));
        let intermediates = self
            .intermediates
            .iter()
            .map(|intermediate| (intermediate, false));
        let is_in_chain = |issuer: &Certificate| {
            let mut chain = self.chain.iter();
            chain.any(|link| {
                link.raw_subject == issuer.raw_subject
                    && link.key == issuer.key
                    && link.extensions.alt_names == issuer.extensions.alt_names
            })
        };
        let mut candidates: Vec<_> = roots
            .chain(intermediates)
            .filter(|(issuer, _)| issuer.raw_subject == child.raw_issuer && !is_in_chain(issuer))
            .collect();
        candidates.sort_by_key(|(issuer, _)| {
            issuer.extensions.key_id != child.extensions.authority_key_id
        });
        candidates
    }

    fn complete_through(
        &mut self,
        child: &Certificate,
        issuer: &'a Certificate,
        is_root: bool,
    ) -> Result<(), Rejection> {
        self.check_issuer(child, issuer, is_root)
            .map_err(|cause| Rejection::UnusableIssuer {
                issuer: issuer.subject().to_owned(),
                cause: Box::new(cause),
            })?;
        self.chain.push(issuer);
        let completed = if is_root {
            check_constraints(&self.chain)
        } else {
            self.complete(issuer)
        };
        self.chain.pop();
        completed
    }

    fn check_issuer(
        &self,
        child: &Certificate,
        issuer: &Certificate,
        is_root: bool,
    ) -> Result<(), Rejection> {
        let extensions = &issuer.extensions;
        // Certificates before version 3 have no CA flag. They are accepted as CAs only if they are in the trust store.
        let is_ca = extensions.is_ca.unwrap_or(is_root && !issuer.is_v3);
        if !is_ca || extensions.forbids_signing {
            return Err(Rejection::NotACa);
        }
        issuer.check_usable(self.purpose, self.now)?;
        let intermediates_below = u32::try_from(self.chain.len() - 1).unwrap_or(u32::MAX);
        if extensions
            .max_path_length
            .is_some_and(|max| intermediates_below > max)
        {
            return Err(Rejection::PathLength);
        }
        child.signature.verify(&issuer.key)
    }
}

/// Checks name constraints and policies, which need the whole chain. These checks can be expensive, so they run only after the
/// chain has been verified up to a trusted CA.
fn check_constraints(chain: &[&Certificate]) -> Result<(), Rejection> {
    for (depth, ca) in chain.iter().enumerate() {
        if let Some(constraints) = &ca.extensions.name_constraints {
            for below in chain.iter().take(depth) {
                constraints.check(&below.extensions.alt_names)?;
            }
        }
    }
    policies::check(chain)
}
