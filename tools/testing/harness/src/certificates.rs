//! Generates CAs, certificates and CRLs for tests.

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    RevokedCertParams, SerialNumber,
};
use std::path::{Path, PathBuf};
use time::{Duration, OffsetDateTime};

/// A certificate authority (CA).
pub struct CertificateAuthority {
    issuer: Issuer<'static, KeyPair>,
    key_pem: String,
    /// The CA's own certificate.
    pub pem: String,
}

/// The contents of a certificate to be issued.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The common name.
    pub name: &'a str,
    /// An additional common name that precedes `name`.
    pub earlier_name: Option<&'a str>,
    /// The subject alternative names: IP addresses and host names.
    pub hosts: &'a [&'a str],
    /// The serial number.
    pub serial: u64,
    /// Days from now until the certificate expires. Negative for an expired one.
    pub days: i64,
    /// Whether the certificate is valid for client authentication as well as server authentication.
    pub client_auth: bool,
}

impl Subject<'_> {
    /// The subject of a member on the loopback address.
    pub const LOCAL: Subject<'static> = Subject {
        name: "member",
        earlier_name: None,
        hosts: &["127.0.0.1"],
        serial: 7,
        days: 30,
        client_auth: true,
    };
}

/// The files of a certificate and its key.
#[derive(Clone, Debug)]
pub struct Files {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl CertificateAuthority {
    pub fn new(name: &str) -> CertificateAuthority {
        let mut parameters = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        parameters.distinguished_name = common_name(name);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().unwrap();
        let pem = parameters.self_signed(&key).unwrap().pem();
        CertificateAuthority {
            key_pem: key.serialize_pem(),
            issuer: Issuer::new(parameters, key),
            pem,
        }
    }

    /// Uses an existing certificate and key as an issuer, whether or not the certificate is a CA.
    pub fn from_certificate(name: &str, files: &Files) -> CertificateAuthority {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name = common_name(name);
        let key_pem = std::fs::read_to_string(&files.key).unwrap();
        let key = KeyPair::from_pem(&key_pem).unwrap();
        CertificateAuthority {
            key_pem,
            issuer: Issuer::new(parameters, key),
            pem: std::fs::read_to_string(&files.certificate).unwrap(),
        }
    }

    /// Writes the CA's certificate.
    pub fn write(&self, folder: &Path) -> PathBuf {
        let path = folder.join("ca.pem");
        std::fs::write(&path, &self.pem).unwrap();
        path
    }

    /// Writes the CA's own certificate and key, for use as a leaf. The certificate is valid for the loopback address.
    pub fn write_as_leaf(&self, folder: &Path) -> Files {
        let files = Files {
            certificate: self.write(folder),
            key: folder.join("ca.key"),
        };
        std::fs::write(&files.key, &self.key_pem).unwrap();
        files
    }

    /// Issues a certificate, and writes the certificate and its key to files named after `file`.
    pub fn issue(&self, folder: &Path, file: &str, subject: Subject<'_>) -> Files {
        let hosts: Vec<String> = subject
            .hosts
            .iter()
            .map(|host| (*host).to_owned())
            .collect();
        let mut parameters = CertificateParams::new(hosts).unwrap();
        parameters.distinguished_name = common_name(subject.name);
        if let Some(earlier) = subject.earlier_name {
            let mut two_common_names = common_name(earlier);
            // rcgen keeps one value per attribute type, so the second common name is added by its OID.
            let number = DnType::CustomDnType(vec![2, 5, 4, 3]);
            two_common_names.push(number, subject.name);
            parameters.distinguished_name = two_common_names;
        }
        parameters.serial_number = Some(SerialNumber::from(subject.serial));
        let now = OffsetDateTime::now_utc();
        parameters.not_before = now - Duration::days(60);
        parameters.not_after = now + Duration::days(subject.days);
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        if subject.client_auth {
            let usages = &mut parameters.extended_key_usages;
            usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        }
        let key = KeyPair::generate().unwrap();
        let certificate = parameters.signed_by(&key, &self.issuer).unwrap();
        let files = Files {
            certificate: folder.join(format!("{file}.pem")),
            key: folder.join(format!("{file}.key")),
        };
        std::fs::write(&files.certificate, certificate.pem()).unwrap();
        std::fs::write(&files.key, key.serialize_pem()).unwrap();
        files
    }

    /// Writes a CRL that revokes these serial numbers.
    pub fn revoke(&self, folder: &Path, serials: &[u64]) -> PathBuf {
        let now = OffsetDateTime::now_utc();
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: SerialNumber::from(*serial),
            revocation_time: now,
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: now,
            next_update: now + Duration::days(1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.issuer).unwrap();
        let path = folder.join("crl.pem");
        std::fs::write(&path, list.pem().unwrap()).unwrap();
        path
    }
}

fn common_name(name: &str) -> DistinguishedName {
    let mut distinguished_name = DistinguishedName::new();
    distinguished_name.push(DnType::CommonName, name);
    distinguished_name
}
