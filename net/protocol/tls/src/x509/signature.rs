//! Public keys and signature algorithms.

use super::Rejection::{self, Malformed};
use crate::protocol::provider;
use rustls::pki_types::{AlgorithmIdentifier, SignatureVerificationAlgorithm, alg_id};
use x509_parser::asn1_rs::{Any, Class, Header, Length, Oid, Sequence, Tag, ToDer as _};
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::{self as parser, FromDer as _, SubjectPublicKeyInfo, X509Certificate};
use x509_parser::public_key::RSAPublicKey;
use x509_parser::signature_algorithm::RsaSsaPssParams;

const INVALID_KEY: Rejection = Malformed("invalid public key");

/// The public key of a certificate.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PublicKey {
    /// The whole SubjectPublicKeyInfo.
    pub(crate) der: Vec<u8>,
    bits: Vec<u8>,
    /// The key's algorithm. An unsupported algorithm is reported only if the chain needs this key.
    kind: Result<AlgorithmIdentifier, Rejection>,
}

impl PublicKey {
    pub(super) fn parse(info: &SubjectPublicKeyInfo<'_>) -> Result<Self, Rejection> {
        let bits = &*info.subject_public_key.data;
        let parameters = info.algorithm.parameters.as_ref();
        let kind = match info.algorithm.algorithm.to_id_string().as_str() {
            "1.2.840.113549.1.1.1" if parameters.is_some_and(|null| null.tag() == Tag::Null) => {
                let (_, key) = RSAPublicKey::from_der(bits).map_err(|_| INVALID_KEY)?;
                if !key.try_exponent().is_ok_and(|exponent| exponent < 1 << 31) {
                    return Err(INVALID_KEY);
                }
                match usize::try_from(BigUint::from_bytes_be(key.modulus).bits())
                    .unwrap_or(usize::MAX)
                {
                    2048..=8192 => Ok(alg_id::RSA_ENCRYPTION),
                    size => Err(Rejection::RsaKeySize(size)),
                }
            }
            // Go accepts only uncompressed elliptic curve points.
            "1.2.840.10045.2.1" if bits.starts_with(&[4]) => {
                let curve = parameters.and_then(|curve| Oid::try_from(curve).ok());
                match curve.map(|curve| curve.to_id_string()).as_deref() {
                    Some("1.2.840.10045.3.1.7") => Ok(alg_id::ECDSA_P256),
                    Some("1.3.132.0.34") => Ok(alg_id::ECDSA_P384),
                    Some("1.3.132.0.35") => Ok(alg_id::ECDSA_P521),
                    Some("1.3.132.0.33") => Err(Rejection::KeyType("P-224".to_owned())),
                    _ => return Err(Malformed("unsupported elliptic curve")),
                }
            }
            "1.3.101.112" if parameters.is_none() && bits.len() == 32 => Ok(alg_id::ED25519),
            "1.2.840.113549.1.1.1" | "1.2.840.10045.2.1" | "1.3.101.112" => {
                return Err(INVALID_KEY);
            }
            "1.2.840.113549.1.1.10" => Err(Rejection::KeyType("RSASSA-PSS".to_owned())),
            "1.2.840.10040.4.1" => Err(Rejection::KeyType("DSA".to_owned())),
            "1.3.101.113" => Err(Rejection::KeyType("Ed448".to_owned())),
            other => Err(Rejection::KeyType(format!("OID {other}"))),
        };
        Ok(PublicKey {
            der: info.raw.to_vec(),
            bits: bits.to_vec(),
            kind,
        })
    }

    pub(crate) fn check_supported(&self) -> Result<(), Rejection> {
        self.kind.clone().map(drop)
    }

    /// Whether `signature` is this key's signature of `message`. Uses the first of `algorithms` that matches the key type.
    pub(crate) fn has_signed<'a>(
        &self,
        algorithms: impl IntoIterator<Item = &'a &'static dyn SignatureVerificationAlgorithm>,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        let matching = algorithms
            .into_iter()
            .find(|algorithm| Ok(algorithm.public_key_alg_id()) == self.kind);
        matching.is_some_and(|algorithm| {
            algorithm
                .verify_signature(&self.bits, message, signature)
                .is_ok()
        })
    }
}

/// The issuer's signature on a certificate.
#[derive(Debug)]
pub(super) struct Signature {
    /// An unsupported algorithm is reported only when the signature is verified. A root's signature is never verified.
    algorithm: Result<AlgorithmIdentifier, Rejection>,
    message: Vec<u8>,
    value: Vec<u8>,
}

impl Signature {
    pub(super) fn parse(certificate: &X509Certificate<'_>, der: &[u8]) -> Result<Self, Rejection> {
        // `x509-parser` tolerates encodings of the outer structure that Go rejects, and the signature does not cover that
        // structure. So re-encode it and compare.
        if reencode(certificate).as_deref() != Some(der) {
            return Err(Malformed(
                "invalid encoding of the signature or its algorithm",
            ));
        }
        Ok(Signature {
            algorithm: canonical(&certificate.signature_algorithm),
            message: certificate.tbs_certificate.as_ref().to_vec(),
            value: certificate.signature_value.data.to_vec(),
        })
    }

    pub(super) fn verify(&self, issuer: &PublicKey) -> Result<(), Rejection> {
        let wanted = self.algorithm.clone()?;
        let all = provider().signature_verification_algorithms.all;
        let algorithms = all
            .iter()
            .filter(|algorithm| algorithm.signature_alg_id() == wanted);
        if issuer.has_signed(algorithms, &self.message, &self.value) {
            Ok(())
        } else {
            Err(Rejection::BadSignature)
        }
    }
}

/// Re-encodes a certificate in its only valid form: the `tbsCertificate`, the signature algorithm given inside it, and the
/// signature.
fn reencode(certificate: &X509Certificate<'_>) -> Option<Vec<u8>> {
    let signed = certificate.tbs_certificate.as_ref();
    let mut fields = Any::from_der(signed).ok()?.1.data;
    // The algorithm is the first sequence, after the version and the serial number.
    let algorithm = loop {
        let (rest, field) = Any::from_der(fields).ok()?;
        if field.tag() == Tag::Sequence {
            break fields.strip_suffix(rest)?;
        }
        fields = rest;
    };
    let bits = [&[0], &*certificate.signature_value.data].concat();
    let header = Header::new(
        Class::Universal,
        false,
        Tag::BitString,
        Length::Definite(bits.len()),
    );
    let header = header.to_der_vec().ok()?;
    let contents = [signed, algorithm, &header, &bits].concat();
    Sequence::new(contents.into()).to_der_vec().ok()
}

/// Maps a signature algorithm to the identifier that rustls uses. Issuers encode the same algorithm in several ways, but rustls
/// compares identifiers byte by byte.
fn canonical(
    algorithm: &parser::AlgorithmIdentifier<'_>,
) -> Result<AlgorithmIdentifier, Rejection> {
    let oid = algorithm.algorithm.to_id_string();
    let known = match oid.as_str() {
        "1.2.840.113549.1.1.11" => Some(alg_id::RSA_PKCS1_SHA256),
        "1.2.840.113549.1.1.12" => Some(alg_id::RSA_PKCS1_SHA384),
        "1.2.840.113549.1.1.13" => Some(alg_id::RSA_PKCS1_SHA512),
        "1.2.840.113549.1.1.10" => canonical_pss(algorithm),
        "1.2.840.10045.4.3.2" => Some(alg_id::ECDSA_SHA256),
        "1.2.840.10045.4.3.3" => Some(alg_id::ECDSA_SHA384),
        "1.2.840.10045.4.3.4" => Some(alg_id::ECDSA_SHA512),
        "1.3.101.112" if algorithm.parameters.is_none() => Some(alg_id::ED25519),
        "1.2.840.113549.1.1.4" => return Err(Rejection::InsecureAlgorithm("MD5-RSA")),
        "1.2.840.113549.1.1.5" => return Err(Rejection::InsecureAlgorithm("SHA1-RSA")),
        "1.2.840.10045.4.1" => return Err(Rejection::InsecureAlgorithm("ECDSA-SHA1")),
        _ => None,
    };
    known.ok_or(Rejection::UnsupportedAlgorithm(oid))
}

/// RSA-PSS is accepted only if MGF1 uses the same hash function as the message, and the salt is as long as the hash.
fn canonical_pss(algorithm: &parser::AlgorithmIdentifier<'_>) -> Option<AlgorithmIdentifier> {
    let parameters = RsaSsaPssParams::try_from(algorithm.parameters.as_ref()?).ok()?;
    let (hash, mask) = (
        parameters.hash_algorithm_oid(),
        parameters.mask_gen_algorithm().ok()?,
    );
    let is_mgf1 = mask.mgf.to_id_string() == "1.2.840.113549.1.1.8";
    if !is_mgf1 || mask.hash != *hash || parameters.trailer_field() != 1 {
        return None;
    }
    match (hash.to_id_string().as_str(), parameters.salt_length()) {
        ("2.16.840.1.101.3.4.2.1", 32) => Some(alg_id::RSA_PSS_SHA256),
        ("2.16.840.1.101.3.4.2.2", 48) => Some(alg_id::RSA_PSS_SHA384),
        ("2.16.840.1.101.3.4.2.3", 64) => Some(alg_id::RSA_PSS_SHA512),
        _ => None,
    }
}
