//! A temporary CA, and one certificate for 127.0.0.1 that all members and clients share.

use std::io;
use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use crate::options::TargetOptions;

/// The paths of the CA's certificate, the shared certificate and its key.
#[derive(Clone)]
pub(crate) struct Certificates([PathBuf; 3]);

impl Certificates {
    /// Only its owner may have access to `directory`.
    pub(crate) fn create(directory: &Path) -> io::Result<Self> {
        let paths = ["ca.crt", "shared.crt", "shared.key"].map(|name| directory.join(name));
        for (path, pem) in paths.iter().zip(generate().map_err(io::Error::other)?) {
            std::fs::write(path, pem)?;
        }
        Ok(Self(paths))
    }

    pub(super) fn server_flags(&self) -> impl Iterator<Item = String> {
        ["", "peer-"].into_iter().flat_map(|port| {
            let [ca, certificate, key] = self.0.each_ref().map(|path| path.display());
            [
                format!("--{port}trusted-ca-file={ca}"),
                format!("--{port}cert-file={certificate}"),
                format!("--{port}key-file={key}"),
                format!("--{port}client-cert-auth"),
            ]
        })
    }

    pub(super) fn set_target(&self, target: &mut TargetOptions) {
        [target.cacert, target.cert, target.key] = self.0.clone().map(Some);
    }
}

fn generate() -> Result<[String; 3], rcgen::Error> {
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.distinguished_name.push(DnType::CommonName, "bench CA");
    let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate()?)?;

    let key = KeyPair::generate()?;
    let certificate = CertificateParams::new(["127.0.0.1".to_owned()])?.signed_by(&key, &ca)?;
    Ok([ca.pem(), certificate.pem(), key.serialize_pem()])
}
