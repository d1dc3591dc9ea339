//! Generates keys, certificates and CRLs with `openssl`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// The recipe for one certificate of a chain.
#[derive(Clone, Debug)]
pub(crate) struct Cert {
    key: &'static str,
    /// Lines of an `openssl` extension file. Without any, the certificate has version 1.
    extensions: Vec<String>,
    options: &'static str,
    /// The position of the issuer in the chain; by default the preceding certificate.
    issuer: Option<usize>,
    /// The position in the chain of a certificate whose subject and key this one reuses.
    subject_and_key_from: Option<usize>,
    /// The position in the chain of a certificate whose subject, but not key, this one reuses.
    subject_from: Option<usize>,
    location: Location,
    is_revoked: bool,
}

/// Whether a certificate goes into the CA file, into the presented chain, or into neither. The leaf is always presented.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    Trusted,
    Presented,
    Omitted,
}

pub(crate) fn leaf() -> Cert {
    Cert {
        key: "P-256",
        extensions: vec!["subjectAltName=IP:127.0.0.1".to_owned()],
        options: "",
        issuer: None,
        subject_and_key_from: None,
        subject_from: None,
        location: Location::Presented,
        is_revoked: false,
    }
}

pub(crate) fn intermediate() -> Cert {
    leaf().v1().with("basicConstraints=critical,CA:TRUE")
}

pub(crate) fn root() -> Cert {
    intermediate().located(Location::Trusted)
}

impl Cert {
    pub(crate) fn key(self, key: &'static str) -> Self {
        Cert { key, ..self }
    }

    /// Adds an extension, or replaces the one of the same name.
    pub(crate) fn with(mut self, line: &str) -> Self {
        self.extensions
            .retain(|other| other.split('=').next() != line.split('=').next());
        self.extensions.push(line.to_owned());
        self
    }

    /// Sets the subject alternative names to 127.0.0.1 plus `names`.
    pub(crate) fn names(self, names: &str) -> Self {
        self.with(&format!("subjectAltName=IP:127.0.0.1,{names}"))
    }

    pub(crate) fn v1(mut self) -> Self {
        self.extensions.clear();
        self
    }

    /// Further options for `openssl x509`.
    pub(crate) fn options(self, options: &'static str) -> Self {
        Cert { options, ..self }
    }

    pub(crate) fn expired(self) -> Self {
        self.options("-days -1")
    }

    pub(crate) fn issued_by(self, position: usize) -> Self {
        Cert {
            issuer: Some(position),
            ..self
        }
    }

    pub(crate) fn with_subject_and_key_of(self, position: usize) -> Self {
        Cert {
            subject_and_key_from: Some(position),
            ..self
        }
    }

    pub(crate) fn with_subject_of(self, position: usize) -> Self {
        Cert {
            subject_from: Some(position),
            ..self
        }
    }

    pub(crate) fn located(self, location: Location) -> Self {
        Cert { location, ..self }
    }

    pub(crate) fn revoked(self) -> Self {
        Cert {
            is_revoked: true,
            ..self
        }
    }
}

/// The files of a certificate chain and of its private key.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
}

impl Identity {
    /// etcdctl's flags for this identity.
    pub(crate) fn client_flags(&self) -> String {
        format!(
            "--cert={} --key={}",
            self.certificate.display(),
            self.key.display()
        )
    }

    /// etcd's flags for this identity; `prefix` is `--` or `--peer-`.
    pub(crate) fn flags(&self, prefix: &str) -> String {
        let (certificate, key) = (self.certificate.display(), self.key.display());
        format!("{prefix}cert-file={certificate} {prefix}key-file={key}")
    }
}

/// A directory of certificates with one CA file and one set of revoked serial numbers.
pub(crate) struct Pki {
    directory: TempDir,
    serial: u32,
    trusted: String,
    revoked: Vec<u32>,
}

impl Pki {
    pub(crate) fn new() -> Self {
        Pki {
            directory: tempfile::tempdir().unwrap(),
            serial: 0x1000,
            trusted: String::new(),
            revoked: Vec::new(),
        }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> PathBuf {
        fs::write(self.path(name), text).unwrap();
        self.path(name)
    }

    /// The file with all trusted certificates.
    pub(crate) fn ca_file(&self) -> String {
        self.path("ca.pem").display().to_string()
    }

    /// Runs `openssl` in the directory and returns its output.
    pub(crate) fn openssl(&self, arguments: &str) -> String {
        let mut command = Command::new("openssl");
        command
            .current_dir(&self.directory)
            .args(arguments.split_whitespace());
        let output = command.output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "openssl {arguments}: {errors}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// The file names of a private and a public key. Chains share keys, because generating them dominates the test's time.
    fn key(&self, kind: &str, position: usize) -> (String, String) {
        let position = if kind.starts_with("RSA") { 0 } else { position };
        let (private, public) = (
            format!("{kind}.{position}.key"),
            format!("{kind}.{position}.pub"),
        );
        if !self.path(&private).exists() {
            let generate =
                |algorithm: &str| self.openssl(&format!("genpkey -algorithm {algorithm}"));
            let pem = match (kind, kind.strip_prefix("RSA-")) {
                ("RSA-6144", _) => include_str!("rsa-6144.key").to_owned(),
                ("RSA-e3", _) => generate("RSA -pkeyopt rsa_keygen_pubexp:3"),
                ("RSA-PSS" | "Ed25519" | "Ed448", _) => generate(kind),
                (_, Some(bits)) => generate(&format!("RSA -pkeyopt rsa_keygen_bits:{bits}")),
                (curve, None) => generate(&format!("EC -pkeyopt ec_paramgen_curve:{curve}")),
            };
            self.write(&private, &pem);
            self.openssl(&format!("pkey -in {private} -pubout -out {public}"));
        }
        (private, public)
    }

    /// Issues a chain, listed from the root to the leaf.
    pub(crate) fn issue(&mut self, chain: &[Cert]) -> Identity {
        let first = self.serial;
        let mut issued: Vec<(String, String)> = Vec::new();
        let mut presented = String::new();
        for (position, cert) in chain.iter().enumerate() {
            self.serial += 1;
            let (serial, file) = (self.serial, format!("{}.pem", self.serial));
            let (key, public) = self.key(cert.key, cert.subject_and_key_from.unwrap_or(position));
            let name = cert
                .subject_and_key_from
                .or(cert.subject_from)
                .unwrap_or(position);
            let mut command = format!("x509 -new -subj /CN=cert-{first}-{name} -days 3");
            command += &match cert
                .issuer
                .or(position.checked_sub(1))
                .and_then(|issuer| issued.get(issuer))
            {
                Some((ca, ca_key)) => format!(" -force_pubkey {public} -CA {ca} -CAkey {ca_key}"),
                None => format!(" -key {key}"),
            };
            if !cert.options.contains("-set_serial") {
                command += &format!(" -set_serial {serial}");
            }
            if !cert.extensions.is_empty() {
                self.write("extensions", &cert.extensions.join("\n"));
                command += " -extfile extensions";
            }
            let pem = self.openssl(&format!("{command} {}", cert.options));
            self.write(&file, &pem);
            if cert.location == Location::Trusted {
                self.trusted += &pem;
            }
            if cert.location == Location::Presented || position + 1 == chain.len() {
                presented.insert_str(0, &pem);
            }
            self.revoked.extend(cert.is_revoked.then_some(serial));
            issued.push((file, key));
        }
        self.write("ca.pem", &self.trusted);
        Identity {
            certificate: self.write(&format!("{first}.chain"), &presented),
            key: self.path(&issued.last().unwrap().1),
        }
    }

    /// Writes two CRL files with the revoked serial numbers: one in DER, and one in PEM that starts with an additional empty CRL.
    /// The CRLs have no CRL number extension.
    pub(crate) fn write_crls(&self, signer: &Identity) -> (PathBuf, PathBuf) {
        self.write(
            "crl.conf",
            "[ca]\ndefault_ca=crl\n[crl]\ndatabase=index\ndefault_md=sha256\ndefault_crl_days=3\nunique_subject=no\n\
             crl_extensions=extensions\n[extensions]\nauthorityKeyIdentifier=issuer:always\n",
        );
        let generate = |serials: &[u32]| {
            let entry = |serial| {
                format!("R\t491231000000Z\t200101000000Z\t{serial:04X}\tunknown\t/CN={serial}\n")
            };
            self.write("index", &serials.iter().map(entry).collect::<String>());
            let (certificate, key) = (signer.certificate.display(), signer.key.display());
            self.openssl(&format!(
                "ca -gencrl -config crl.conf -cert {certificate} -keyfile {key}"
            ))
        };
        let (empty, full) = (generate(&[]), generate(&self.revoked));
        self.write("full.crl", &full);
        self.openssl("crl -in full.crl -outform DER -out crl.der");
        (
            self.path("crl.der"),
            self.write("crls.pem", &(empty + &full)),
        )
    }
}

pub(crate) fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap()
}
