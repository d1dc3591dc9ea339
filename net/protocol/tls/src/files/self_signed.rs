//! Self-signed certificates for `--auto-tls` and `--peer-auto-tls`.

use super::FileError;
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose};
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use time::{Duration, OffsetDateTime};

pub(super) const MAX_YEARS: u16 = 1000;

/// The files of a self-signed certificate.
#[derive(Debug)]
pub struct SelfSigned {
    /// The path of `cert.pem`.
    pub certificate: PathBuf,
    /// The path of `key.pem`.
    pub key: PathBuf,
    /// The end of the validity period if the files were just created.
    pub created_until: Option<OffsetDateTime>,
}

impl SelfSigned {
    /// Reuses the files in `directory`, or creates them for these hosts.
    ///
    /// # Errors
    /// [`FileError`].
    pub fn in_directory(
        directory: &Path,
        hosts: Vec<String>,
        years: u64,
    ) -> Result<Self, FileError> {
        let valid_years = u16::try_from(years)
            .ok()
            .filter(|years| (1..=MAX_YEARS).contains(years));
        let years = valid_years.ok_or(FileError::Validity(years))?;
        let mut files = SelfSigned {
            certificate: directory.join("cert.pem"),
            key: directory.join("key.pem"),
            created_until: None,
        };
        if files.certificate.is_file() && files.key.is_file() {
            return Ok(files);
        }
        let now = OffsetDateTime::now_utc();
        let until = now + Duration::days(365 * i64::from(years));
        let (certificate, key) = generate(hosts, now, until).map_err(FileError::Generate)?;
        let created = DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory);
        created
            .and_then(|()| write_atomically(&files.key, 0o600, &key))
            .and_then(|()| write_atomically(&files.certificate, 0o644, &certificate))
            .map_err(|error| FileError::Write(directory.to_owned(), error))?;
        files.created_until = Some(until);
        Ok(files)
    }
}

/// The certificate and the key in PEM.
fn generate(
    hosts: Vec<String>,
    not_before: OffsetDateTime,
    not_after: OffsetDateTime,
) -> Result<(String, String), rcgen::Error> {
    let mut parameters = CertificateParams::new(hosts)?;
    parameters.not_before = not_before;
    parameters.not_after = not_after;
    parameters.distinguished_name = rcgen::DistinguishedName::new();
    parameters
        .distinguished_name
        .push(DnType::OrganizationName, "reeve");
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    let key = KeyPair::generate()?;
    Ok((parameters.self_signed(&key)?.pem(), key.serialize_pem()))
}

fn write_atomically(path: &Path, mode: u32, text: &str) -> io::Result<()> {
    let temporary = path.with_extension("pem.tmp");
    // Remove any temporary file left by an interrupted start, because it may have the wrong permissions.
    match fs::remove_file(&temporary) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = OpenOptions::new()
        .create_new(true)
        .write(true)
        .mode(mode)
        .open(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&temporary, path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn the_certificate_is_created_once_and_the_key_is_private() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path().join("fixtures").join("peer");
        let hosts = || vec!["127.0.0.1".to_owned(), "a.example".to_owned()];
        let create = |years| SelfSigned::in_directory(&directory, hosts(), years);
        let files = create(1).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&files.key), mode(&directory)), (0o600, 0o700));
        let first = fs::read(&files.certificate).unwrap();
        assert_eq!(create(1).unwrap().created_until, None);
        assert_eq!(fs::read(&files.certificate).unwrap(), first);
        crate::files::read_identity(&files.certificate, &files.key).unwrap();
        assert!(create(0).is_err() && create(u64::MAX).is_err());
    }
}
