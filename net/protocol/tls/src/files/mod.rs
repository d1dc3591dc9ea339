//! Loading certificates, keys, CAs and revocation lists.

mod cache;
pub mod pem;
mod self_signed;

pub(crate) use cache::{FileCache, Registry};
pub use self_signed::SelfSigned;

use crate::protocol::provider;
use crate::x509::{Certificate, Rejection, TrustStore, trim_serial};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::collections::HashSet;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use x509_parser::prelude::{CertificateRevocationList, FromDer as _};

/// The size limit of each file.
const MAX_BYTES: u64 = 16 << 20;

/// Why TLS files cannot be used. No message quotes a private key.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file cannot be read.
    #[error("open {}: {}", .0.display(), go_text(.1))]
    Read(PathBuf, io::Error),
    /// The file exceeds the size limit.
    #[error("{}: the file is larger than the limit of {MAX_BYTES} bytes", .0.display())]
    TooLarge(PathBuf),
    /// The file has no complete certificate block.
    #[error("{}: failed to find any PEM certificate", .0.display())]
    NoCertificate(PathBuf),
    /// A certificate is malformed or has an unsupported key.
    #[error("{}: {}", .0.display(), .1)]
    Certificate(PathBuf, Rejection),
    /// The file has no complete private key block.
    #[error("{}: failed to find any PEM private key", .0.display())]
    NoKey(PathBuf),
    /// The private key needs a passphrase.
    #[error("{}: the private key is encrypted; decrypt it with `openssl pkey`", .0.display())]
    EncryptedKey(PathBuf),
    /// The private key is malformed or of an unsupported type.
    #[error("{}: failed to parse private key as RSA (2048 to 8192 bits), P-256, P-384, P-521 or Ed25519", .0.display())]
    InvalidKey(PathBuf),
    /// The certificate in the first file is not for the key in the second.
    #[error("{} and {}: private key does not match public key", .0.display(), .1.display())]
    KeyMismatch(PathBuf, PathBuf),
    /// A revocation list is missing or malformed.
    #[error("{}: not a valid certificate revocation list in PEM or DER format", .0.display())]
    InvalidCrl(PathBuf),
    /// rustls refuses the configuration, for this reason.
    #[error("{0}")]
    Config(String),
    /// The validity period of a self-signed certificate, in years, is out of range.
    #[error("--self-signed-cert-validity {0} is invalid: it should be greater than 0 and at most {max} years", max = self_signed::MAX_YEARS)]
    Validity(u64),
    /// A self-signed certificate cannot be generated.
    #[error("cannot generate a self-signed certificate: {0}")]
    Generate(rcgen::Error),
    /// A self-signed certificate cannot be saved in this directory.
    #[error("cannot write {}: {}", .0.display(), go_text(.1))]
    Write(PathBuf, io::Error),
}

/// An operating system error as Go prints it: in lower case and without its number.
fn go_text(error: &io::Error) -> String {
    let text = error.to_string().to_lowercase();
    text.split(" (os error ")
        .next()
        .unwrap_or_default()
        .to_owned()
}

fn read(path: &Path) -> Result<Vec<u8>, FileError> {
    let mut bytes = Vec::new();
    let length = File::open(path)
        .and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes))
        .map_err(|error| FileError::Read(path.to_owned(), error))?;
    if length as u64 > MAX_BYTES {
        return Err(FileError::TooLarge(path.to_owned()));
    }
    Ok(bytes)
}

/// The certificates in a PEM file; at least one. Other blocks, such as a private key, are skipped.
///
/// # Errors
/// [`FileError`].
pub fn read_certificates(path: &Path) -> Result<Vec<Certificate>, FileError> {
    let mut certificates = Vec::new();
    for block in pem::blocks(&read(path)?) {
        match block.der.map(|der| Certificate::parse(&der)) {
            Some(Ok(certificate)) => certificates.push(certificate),
            Some(Err(defect)) if block.label == "CERTIFICATE" => {
                return Err(FileError::Certificate(path.to_owned(), defect));
            }
            _ => {}
        }
    }
    if certificates.is_empty() {
        return Err(FileError::NoCertificate(path.to_owned()));
    }
    Ok(certificates)
}

/// The system's CAs. As in Go, they are loaded once per process, and those that cannot be parsed are skipped.
pub(crate) fn system_trust_store() -> Arc<TrustStore> {
    static SYSTEM: OnceLock<Arc<TrustStore>> = OnceLock::new();
    if let Some(store) = SYSTEM.get() {
        return Arc::clone(store);
    }
    let found = rustls_native_certs::load_native_certs().certs;
    let parsed = found.iter().filter_map(|der| Certificate::parse(der).ok());
    let store = Arc::new(TrustStore(parsed.collect()));
    // Do not cache an empty result: it may come from a transient error, such as running out of file descriptors.
    if store.0.is_empty() {
        return store;
    }
    Arc::clone(SYSTEM.get_or_init(|| store))
}

/// A certificate chain and its private key.
pub(crate) fn read_identity(
    certificate_file: &Path,
    key_file: &Path,
) -> Result<CertifiedKey, FileError> {
    let blocks = pem::blocks(&read(certificate_file)?).into_iter();
    let chain: Vec<CertificateDer<'static>> = blocks
        .filter(|block| block.label == "CERTIFICATE")
        .filter_map(|block| block.der.map(CertificateDer::from))
        .collect();
    let leaf = chain
        .first()
        .ok_or_else(|| FileError::NoCertificate(certificate_file.to_owned()))?;
    let leaf = Certificate::parse(leaf)
        .and_then(|leaf| leaf.key.check_supported().map(|()| leaf))
        .map_err(|defect| FileError::Certificate(certificate_file.to_owned(), defect))?;

    let block =
        pem::private_key(&read(key_file)?).ok_or_else(|| FileError::NoKey(key_file.to_owned()))?;
    if block.is_encrypted {
        return Err(FileError::EncryptedKey(key_file.to_owned()));
    }
    let key = block
        .der
        .and_then(|der| PrivateKeyDer::try_from(der).ok())
        .and_then(|der| provider().key_provider.load_private_key(der).ok())
        .ok_or_else(|| FileError::InvalidKey(key_file.to_owned()))?;
    // Compare the keys here, because `CertifiedKey::keys_match` cannot parse version 1 certificates.
    if key
        .public_key()
        .is_none_or(|public| *public != *leaf.key.der)
    {
        return Err(FileError::KeyMismatch(
            certificate_file.to_owned(),
            key_file.to_owned(),
        ));
    }
    Ok(CertifiedKey::new(chain, key))
}

/// Reads the revoked serial numbers from a file with one CRL in DER, or any number of CRLs in PEM. Fails if any CRL is malformed,
/// because skipping it would accept the certificates that it revokes.
pub(crate) fn read_revoked_serials(path: &Path) -> Result<HashSet<Vec<u8>>, FileError> {
    let file = read(path)?;
    let blocks = pem::blocks(&file)
        .into_iter()
        .filter(|block| block.label == "X509 CRL");
    let mut lists: Vec<Vec<u8>> = blocks.map(|block| block.der.unwrap_or_default()).collect();
    if lists.is_empty() {
        lists.push(file);
    }
    let mut serials = HashSet::new();
    for der in &lists {
        let (_, list) = CertificateRevocationList::from_der(der)
            .map_err(|_| FileError::InvalidCrl(path.to_owned()))?;
        let revoked = list.iter_revoked_certificates();
        serials.extend(revoked.map(|entry| trim_serial(entry.raw_serial()).to_vec()));
    }
    Ok(serials)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{
        CertificateParams, CertificateRevocationListParams, Issuer, KeyIdMethod, KeyPair,
        RevokedCertParams,
    };
    use std::fs;

    fn crl(serial: u64) -> String {
        let now = time::OffsetDateTime::now_utc();
        let list = CertificateRevocationListParams {
            this_update: now,
            next_update: now + time::Duration::days(1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![RevokedCertParams {
                serial_number: serial.into(),
                revocation_time: now,
                reason_code: None,
                invalidity_date: None,
            }],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let issuer = Issuer::new(CertificateParams::default(), KeyPair::generate().unwrap());
        list.signed_by(&issuer).unwrap().pem().unwrap()
    }

    #[test]
    fn all_crls_in_a_file_are_loaded_and_truncation_is_an_error() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (first, second) = (crl(1), crl(0xff));
        fs::write(&file, first.clone() + &second).unwrap();
        assert_eq!(
            read_revoked_serials(file.path()).unwrap(),
            [vec![1], vec![0xff]].into()
        );
        fs::write(&file, first + &second[..second.len() / 2]).unwrap();
        assert!(matches!(
            read_revoked_serials(file.path()),
            Err(FileError::InvalidCrl(_))
        ));
    }

    #[test]
    fn an_endless_file_is_refused() {
        assert!(matches!(
            read_certificates(Path::new("/dev/zero")),
            Err(FileError::TooLarge(_))
        ));
    }
}
