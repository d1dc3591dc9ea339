//! The CA and the certificate of a local cluster.

use super::{LocalError, write_file};
use crate::lifecycle::embed::Builder;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use std::path::{Path, PathBuf};
use time::{Duration, OffsetDateTime};

const CA: &str = "ca.crt";
const CERTIFICATE: &str = "member.crt";
const KEY: &str = "member.key";

/// Writes a CA certificate, and one certificate for the loopback address that all members use. Returns the path of the former. The
/// CA's key is discarded, so trusting the CA exposes no other host name.
pub(super) fn create(directory: &Path) -> Result<PathBuf, LocalError> {
    let mut ca = parameters("reeve local CA", &[])?;
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    ca.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let ca_key = KeyPair::generate()?;
    let ca_file = directory.join(CA);
    write_file(&ca_file, &ca.self_signed(&ca_key)?.pem())?;

    let mut member = parameters("reeve local member", &["127.0.0.1", "localhost"])?;
    member.is_ca = IsCa::ExplicitNoCa;
    member.use_authority_key_identifier_extension = true;
    member.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    member.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    let key = KeyPair::generate()?;
    let certificate = member.signed_by(&key, &Issuer::new(ca, ca_key))?;
    write_file(&directory.join(CERTIFICATE), &certificate.pem())?;
    write_file(&directory.join(KEY), &key.serialize_pem())?;
    Ok(ca_file)
}

fn parameters(name: &str, hosts: &[&str]) -> Result<CertificateParams, rcgen::Error> {
    let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
    let mut parameters = CertificateParams::new(hosts)?;
    parameters.distinguished_name.push(DnType::CommonName, name);
    let now = OffsetDateTime::now_utc();
    parameters.not_before = now - Duration::days(1);
    parameters.not_after = now + Duration::days(365);
    Ok(parameters)
}

/// Makes a member use the files. Only peers need a certificate, so that a browser can open the console.
pub(super) fn configure(builder: Builder, directory: &Path) -> Builder {
    let files = [
        ("cert-file", CERTIFICATE),
        ("key-file", KEY),
        ("peer-cert-file", CERTIFICATE),
        ("peer-key-file", KEY),
        ("peer-trusted-ca-file", CA),
    ];
    let set = |builder: Builder, (flag, file)| builder.flag(flag, directory.join(file).display());
    let builder = files.into_iter().fold(builder, set);
    builder.flag("peer-client-cert-auth", true)
}
