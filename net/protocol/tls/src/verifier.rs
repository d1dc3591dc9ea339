//! The certificate verifiers that rustls calls during a handshake.

use crate::error_text::Reason;
use crate::protocol::provider;
use crate::x509::{Certificate, Purpose, Rejection, TrustStore};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};
use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;

/// The CA names in a certificate request must fit in one handshake message of 64 KiB. A longer list is omitted.
const MAX_CA_HINT_BYTES: usize = 60_000;

/// The handshake signature schemes that Go supports, preferred ones first.
const SCHEMES: [SignatureScheme; 10] = [
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ECDSA_NISTP521_SHA512,
    SignatureScheme::ED25519,
    SignatureScheme::RSA_PSS_SHA256,
    SignatureScheme::RSA_PSS_SHA384,
    SignatureScheme::RSA_PSS_SHA512,
    SignatureScheme::RSA_PKCS1_SHA256,
    SignatureScheme::RSA_PKCS1_SHA384,
    SignatureScheme::RSA_PKCS1_SHA512,
];

/// The requirements for the other side's certificate.
#[derive(Clone, Debug, Default)]
pub struct Verification {
    /// The file with the trusted CAs. If `None`, the system's CAs are trusted.
    pub ca_file: Option<PathBuf>,
    /// The certificate revocation list. As in etcd, only serial numbers are compared.
    pub crl_file: Option<PathBuf>,
    /// The common name must be one of these, unless the list is empty.
    pub allowed_names: Vec<String>,
    /// The certificate must be valid for one of these hosts, unless the list is empty.
    pub allowed_hostnames: Vec<String>,
    /// The prefix, such as `--peer-`, that error messages put before the flag names `cert-allowed-cn` and `cert-allowed-hostname`.
    pub flag_prefix: &'static str,
}

/// A [`Verification`] with its files loaded.
#[derive(Debug)]
pub(crate) struct Policy {
    settings: Verification,
    trust_store: Arc<TrustStore>,
    revoked_serials: Arc<HashSet<Vec<u8>>>,
    /// The CA names that help a client to choose its certificate.
    ca_hints: Vec<DistinguishedName>,
}

impl Policy {
    pub(crate) fn new(
        settings: Verification,
        trust_store: Arc<TrustStore>,
        revoked_serials: Arc<HashSet<Vec<u8>>>,
    ) -> Self {
        let subjects = trust_store.0.iter().map(|ca| &ca.raw_subject);
        let hint_bytes: usize = subjects.clone().map(|subject| subject.len() + 2).sum();
        let ca_hints = if settings.ca_file.is_some() && hint_bytes <= MAX_CA_HINT_BYTES {
            subjects.map(|subject| subject.clone().into()).collect()
        } else {
            Vec::new()
        };
        Policy {
            settings,
            trust_store,
            revoked_serials,
            ca_hints,
        }
    }

    pub(crate) fn lacks_cas(&self) -> bool {
        self.trust_store.0.is_empty()
    }

    /// Verifies a server's chain if `host` is given, and a client's otherwise.
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: Option<&ServerName<'_>>,
        now: UnixTime,
    ) -> Result<(), Rejection> {
        let leaf = Certificate::parse(leaf)?;
        let intermediates = parse_all(intermediates)?;
        let purpose = host.map_or(Purpose::Client, |_| Purpose::Server);
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        self.trust_store
            .verify(&leaf, &intermediates, purpose, now)?;
        if let Some(host) = host {
            leaf.verify_hostname(&host.to_str())?;
        }
        let mut presented = std::iter::once(&leaf).chain(&intermediates);
        if let Some(revoked) =
            presented.find(|certificate| self.revoked_serials.contains(&certificate.serial))
        {
            let digits = revoked.serial.iter().map(|byte| format!("{byte:02x}"));
            return Err(Rejection::Revoked(digits.collect()));
        }
        self.check_allowed(&leaf)
    }

    fn check_allowed(&self, leaf: &Certificate) -> Result<(), Rejection> {
        let prefix = self.settings.flag_prefix;
        let (names, name) = (&self.settings.allowed_names, leaf.common_name());
        if !names.is_empty() && !names.iter().any(|allowed| allowed == name) {
            return Err(Rejection::NotAllowed(format!(
                "the common name {name:?} is not in {prefix}cert-allowed-cn ({})",
                names.join(",")
            )));
        }
        let hosts = &self.settings.allowed_hostnames;
        if !hosts.is_empty() && !hosts.iter().any(|host| leaf.verify_hostname(host).is_ok()) {
            return Err(Rejection::NotAllowed(format!(
                "the certificate is valid for none of {prefix}cert-allowed-hostname ({})",
                hosts.join(",")
            )));
        }
        Ok(())
    }
}

/// As in Go, a malformed certificate fails the handshake even if the chain does not need it.
fn parse_all(certificates: &[CertificateDer<'_>]) -> Result<Vec<Certificate>, Rejection> {
    certificates
        .iter()
        .map(|der| Certificate::parse(der))
        .collect()
}

/// Verifies the handshake signature, which proves that the peer has the private key. The functions of rustls are not used directly,
/// because they reject certificates outside the Web PKI profile.
fn verify_handshake(
    provider: &CryptoProvider,
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    is_tls13: bool,
) -> Result<HandshakeSignatureValid, Rejection> {
    let key = Certificate::parse(certificate)?.key;
    key.check_supported()?;
    let algorithms = &provider.signature_verification_algorithms;
    let is_valid = if is_tls13 {
        let key = key.der.into();
        rustls::crypto::verify_tls13_signature_with_raw_key(message, &key, signed, algorithms)
            .is_ok()
    } else {
        let mut schemes = algorithms.mapping.iter();
        let scheme = schemes.find(|(scheme, _)| *scheme == signed.scheme);
        scheme
            .is_some_and(|(_, algorithms)| key.has_signed(*algorithms, message, signed.signature()))
    };
    is_valid
        .then(HandshakeSignatureValid::assertion)
        .ok_or(Rejection::HandshakeSignature)
}

/// Converts a rejection to a rustls error. rustls chooses the TLS alert by the error's variant, and only the `Other` variant can
/// carry a cause. If the caller passes a `reason` slot, the rejection is stored there instead. The returned variant then selects
/// the alert that Go would send.
fn to_error(rejection: Rejection, reason: Option<&Reason>) -> Error {
    let Some(reason) = reason else {
        return CertificateError::Other(OtherError(Arc::new(rejection))).into();
    };
    let error = match rejection {
        Rejection::UnknownAuthority | Rejection::UnusableIssuer { .. } => {
            CertificateError::UnknownIssuer
        }
        Rejection::Expired(_) | Rejection::NotYetValid(_) => CertificateError::Expired,
        Rejection::Revoked(_) => CertificateError::Revoked,
        Rejection::HandshakeSignature => CertificateError::BadSignature,
        // rustls sends the `bad_certificate` alert for this variant.
        _ => CertificateError::NotValidForName,
    };
    reason.set(rejection);
    error.into()
}

/// Applies a [`Policy`] to clients or servers.
#[derive(Debug)]
pub(crate) struct Verifier {
    policy: Arc<Policy>,
    reason: Option<Reason>,
}

impl Verifier {
    pub(crate) fn new(policy: &Arc<Policy>, reason: Option<&Reason>) -> Arc<Self> {
        Arc::new(Verifier {
            policy: Arc::clone(policy),
            reason: reason.cloned(),
        })
    }

    fn report<T>(&self, outcome: Result<T, Rejection>) -> Result<T, Error> {
        outcome.map_err(|rejection| to_error(rejection, self.reason.as_ref()))
    }
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.policy.ca_hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.report(self.policy.verify(leaf, intermediates, None, now))?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.report(verify_handshake(
            &provider(),
            message,
            certificate,
            signed,
            false,
        ))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.report(verify_handshake(
            &provider(),
            message,
            certificate,
            signed,
            true,
        ))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        SCHEMES.to_vec()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.report(self.policy.verify(leaf, intermediates, Some(host), now))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.report(verify_handshake(
            &provider(),
            message,
            certificate,
            signed,
            false,
        ))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.report(verify_handshake(
            &provider(),
            message,
            certificate,
            signed,
            true,
        ))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        SCHEMES.to_vec()
    }
}

/// Accepts any well-formed server certificate, provided that the server proves it has the private key. This protects against
/// eavesdropping but not against a man in the middle.
#[derive(Debug)]
pub struct AnyCertificate(Arc<CryptoProvider>);

impl AnyCertificate {
    /// Checks handshake signatures with this provider's algorithms.
    #[must_use]
    pub fn new(provider: Arc<CryptoProvider>) -> Self {
        AnyCertificate(provider)
    }
}

impl Default for AnyCertificate {
    fn default() -> Self {
        Self::new(provider())
    }
}

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _host: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // The leaf is parsed when the handshake signature is checked.
        parse_all(intermediates).map_err(|rejection| to_error(rejection, None))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake(&self.0, message, certificate, signed, false)
            .map_err(|rejection| to_error(rejection, None))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake(&self.0, message, certificate, signed, true)
            .map_err(|rejection| to_error(rejection, None))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = self.0.signature_verification_algorithms.supported_schemes();
        schemes.retain(|scheme| SCHEMES.contains(scheme));
        schemes
    }
}
