//! A parsed certificate, reduced to what validation needs.

use super::Rejection::{self, Malformed};
use super::name_constraints::NameConstraints;
use super::names::{AltNames, common_name};
use super::policies::Policies;
use super::signature::{PublicKey, Signature};
use rustls::pki_types::CertificateDer;
use std::collections::HashSet;
use std::net::IpAddr;
use x509_parser::oid_registry::{
    OID_PKIX_AUTHORITY_INFO_ACCESS, OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER,
    OID_X509_EXT_SUBJECT_KEY_IDENTIFIER,
};
use x509_parser::prelude::{
    FromDer as _, ParsedExtension, X509Certificate, X509Extension, X509Version,
};

/// The extensions that Go parses, each given as the N in its OID 2.5.29.N. Other extensions are not checked for malformed contents.
const PARSED_EXTENSIONS: [u8; 12] = [14, 15, 17, 19, 30, 31, 32, 33, 35, 36, 37, 54];

/// The DER encoding of an empty sequence.
const EMPTY_SEQUENCE: &[u8] = &[0x30, 0];

/// The role in which a certificate is presented.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Client,
    Server,
}

/// A well-formed X.509 certificate. Parsing says nothing about whether it is trusted.
#[derive(Debug)]
pub struct Certificate {
    pub(crate) der: CertificateDer<'static>,
    /// Big-endian, without leading zeros.
    pub(crate) serial: Vec<u8>,
    /// The DER encoding of the subject.
    pub(crate) raw_subject: Vec<u8>,
    pub(crate) key: PublicKey,
    pub(super) raw_issuer: Vec<u8>,
    pub(super) signature: Signature,
    pub(super) is_v3: bool,
    pub(super) extensions: Extensions,
    subject: String,
    common_name: String,
    not_before: i64,
    not_after: i64,
}

#[derive(Debug, Default)]
pub(super) struct Extensions {
    /// The CA flag of the basic constraints, if they are present.
    pub(super) is_ca: Option<bool>,
    pub(super) max_path_length: Option<u32>,
    /// The key usage extension is present and lacks `keyCertSign`.
    pub(super) forbids_signing: bool,
    /// The purposes that the extended key usage rules out.
    forbidden_purposes: Vec<Purpose>,
    pub(super) key_id: Option<Vec<u8>>,
    pub(super) authority_key_id: Option<Vec<u8>>,
    pub(super) alt_names: AltNames,
    pub(super) name_constraints: Option<NameConstraints>,
    pub(super) policies: Policies,
    /// The OID of a critical extension that is not implemented.
    unhandled_critical: Option<String>,
}

impl Certificate {
    /// Parses a DER-encoded certificate.
    ///
    /// # Errors
    /// [`Rejection::Malformed`].
    pub fn parse(der: &[u8]) -> Result<Self, Rejection> {
        let (rest, parsed) =
            X509Certificate::from_der(der).map_err(|_| Malformed("invalid DER encoding"))?;
        if !rest.is_empty() {
            return Err(Malformed("trailing data"));
        }
        let is_v3 = parsed.version() == X509Version::V3;
        if !is_v3 && (parsed.version().0 > X509Version::V3.0 || !parsed.extensions().is_empty()) {
            return Err(Malformed("invalid version"));
        }
        match parsed.raw_serial() {
            [0x80..=0xff, ..] => return Err(Malformed("negative serial number")),
            [] | [0, 0..=0x7f, ..] => return Err(Malformed("invalid serial number")),
            _ => {}
        }
        // Called only to check that the strings in the issuer's name are well-formed.
        common_name(parsed.issuer())?;
        Ok(Certificate {
            der: der.to_vec().into(),
            serial: trim_serial(parsed.raw_serial()).to_vec(),
            raw_subject: parsed.subject().as_raw().to_vec(),
            key: PublicKey::parse(parsed.public_key())?,
            raw_issuer: parsed.issuer().as_raw().to_vec(),
            signature: Signature::parse(&parsed, der)?,
            is_v3,
            extensions: Extensions::parse(parsed.extensions())?,
            subject: parsed.subject().to_string(),
            common_name: common_name(parsed.subject())?,
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
        })
    }

    /// The subject's distinguished name, for display.
    #[must_use]
    pub fn subject(&self) -> &str {
        &self.subject
    }

    /// The subject's common name, or an empty string. If there are several, the last one is used, as in Go.
    #[must_use]
    pub fn common_name(&self) -> &str {
        &self.common_name
    }

    /// The end of the validity period, in Unix time.
    #[must_use]
    pub fn not_after(&self) -> i64 {
        self.not_after
    }

    /// The DNS names among the subject alternative names (SANs).
    #[must_use]
    pub fn dns_names(&self) -> &[String] {
        &self.extensions.alt_names.dns
    }

    /// The IP addresses among the SANs.
    #[must_use]
    pub fn ip_addresses(&self) -> &[IpAddr] {
        &self.extensions.alt_names.ips
    }

    /// The checks that apply to every certificate of a chain. `now` is in Unix time.
    pub(super) fn check_usable(&self, purpose: Purpose, now: i64) -> Result<(), Rejection> {
        if let Some(oid) = &self.extensions.unhandled_critical {
            return Err(Rejection::CriticalExtension(oid.clone()));
        }
        if now < self.not_before {
            return Err(Rejection::NotYetValid(self.not_before));
        }
        if now > self.not_after {
            return Err(Rejection::Expired(self.not_after));
        }
        if self.extensions.forbidden_purposes.contains(&purpose) {
            return Err(Rejection::KeyUsage(match purpose {
                Purpose::Client => "clientAuth",
                Purpose::Server => "serverAuth",
            }));
        }
        self.key.check_supported()
    }
}

/// A big-endian serial number without its leading zeros.
pub(crate) fn trim_serial(mut serial: &[u8]) -> &[u8] {
    while let [0, rest @ ..] = serial {
        serial = rest;
    }
    serial
}

impl Extensions {
    fn parse(all: &[X509Extension<'_>]) -> Result<Self, Rejection> {
        let mut extensions = Extensions::default();
        let mut seen = HashSet::new();
        for extension in all {
            let oid = &extension.oid;
            if !seen.insert(oid.as_bytes()) {
                return Err(Malformed("duplicate extension"));
            }
            let never_critical = [
                OID_X509_EXT_SUBJECT_KEY_IDENTIFIER,
                OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER,
                OID_PKIX_AUTHORITY_INFO_ACCESS,
            ];
            if extension.critical && never_critical.contains(oid) {
                return Err(Malformed(
                    "key identifier or authority info access incorrectly marked critical",
                ));
            }
            let is_parsed = *oid == OID_PKIX_AUTHORITY_INFO_ACCESS
                || matches!(oid.as_bytes(), [0x55, 0x1d, arc] if PARSED_EXTENSIONS.contains(arc));
            let is_handled = is_parsed && extensions.add(extension)?;
            if extension.critical && !is_handled {
                extensions.unhandled_critical = Some(oid.to_id_string());
            }
        }
        Ok(extensions)
    }

    /// Records an extension. Returns false if it has contents that validation cannot interpret.
    fn add(&mut self, extension: &X509Extension<'_>) -> Result<bool, Rejection> {
        match extension.parsed_extension() {
            ParsedExtension::ParseError { .. } => return Err(Malformed("invalid extension")),
            ParsedExtension::BasicConstraints(constraints) => {
                self.is_ca = Some(constraints.ca);
                self.max_path_length = constraints.path_len_constraint;
            }
            ParsedExtension::KeyUsage(usage) => {
                self.forbids_signing = usage.flags != 0 && !usage.key_cert_sign();
            }
            ParsedExtension::ExtendedKeyUsage(usage)
                if !usage.any && extension.value != EMPTY_SEQUENCE =>
            {
                let forbidden = &mut self.forbidden_purposes;
                forbidden.extend((!usage.client_auth).then_some(Purpose::Client));
                forbidden.extend((!usage.server_auth).then_some(Purpose::Server));
            }
            ParsedExtension::SubjectKeyIdentifier(id) => self.key_id = Some(id.0.to_vec()),
            ParsedExtension::AuthorityKeyIdentifier(authority) => {
                self.authority_key_id = authority.key_identifier.as_ref().map(|id| id.0.to_vec());
            }
            ParsedExtension::SubjectAlternativeName(names) => {
                self.alt_names = AltNames::parse(&names.general_names, extension.value)?;
                return Ok(!self.alt_names.is_empty());
            }
            ParsedExtension::NameConstraints(parsed) => {
                let constraints = NameConstraints::parse(parsed, extension.value)?;
                return Ok(self.name_constraints.insert(constraints).is_understood());
            }
            other => self.policies.add(other)?,
        }
        Ok(true)
    }
}
