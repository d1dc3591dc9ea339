//! TLS for client connections. Changed files are reloaded, so certificates can be renewed without a restart.

use super::optional_path;
use crate::options::GrpcProxy;
use reeve_platform::log;
use reeve_tls::{
    FileError, Loader, Peer, Protocol, Reason, RevocationCheck, SelfSigned, Settings, Verification,
    Version,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// Performs the handshakes with clients.
pub(crate) struct ServerTls {
    loader: Arc<Loader>,
}

impl ServerTls {
    /// `None` if the flags do not enable TLS.
    pub(crate) fn new(options: &GrpcProxy) -> Result<Option<Self>, String> {
        let (min, max) = versions(&options.tls_min_version, &options.tls_max_version)?;
        if min == Version::Tls13 && !options.listen_cipher_suites.is_empty() {
            return Err(
                "cipher suites cannot be configured when only TLS1.3 is enabled".to_owned(),
            );
        }
        let ca_file = optional_path(&options.trusted_ca_file);
        if ca_file.is_none() && !options.client_crl_file.is_empty() {
            return Err(
                "--client-crl-file would be ignored, because no client certificate is required: set --trusted-ca-file, or remove it".to_owned(),
            );
        }
        let identity = match (
            optional_path(&options.cert_file),
            optional_path(&options.key_file),
            &ca_file,
        ) {
            (Some(certificate), Some(key), _) => (certificate, key),
            (None, None, None) if options.auto_tls => self_signed(options)?,
            (None, None, None) => return Ok(None),
            _ => {
                return Err(
                    "--cert-file and --key-file are both needed for TLS with clients".to_owned(),
                );
            }
        };
        let protocol = Protocol::new(min, max, &options.listen_cipher_suites)
            .map_err(|error| error.to_string())?;
        if !protocol.ignored_suites().is_empty() {
            log::warn!("ignoring insecure cipher suites", "cipher-suites" => protocol.ignored_suites().join(","));
        }
        let peer = ca_file.map_or(Peer::Unverified, |ca_file| {
            Peer::Verified(Verification {
                ca_file: Some(ca_file),
                crl_file: optional_path(&options.client_crl_file),
                ..Verification::default()
            })
        });
        Self::load(Settings {
            protocol,
            identity: Some(identity),
            peer,
            alpn: &["h2", "http/1.1"],
        })
        .map(Some)
    }

    fn load(settings: Settings) -> Result<Self, String> {
        let loader = Arc::new(Loader::new(settings));
        loader.load().map_err(|error| error.to_string())?;
        let started = loader.keep_refreshed(warn_about_invalid_file);
        started.map_err(|error| format!("failed to start the TLS reload thread: {error}"))?;
        Ok(ServerTls { loader })
    }

    /// Performs the TLS handshake with a client. On failure, returns a message for the log.
    pub(crate) async fn accept(&self, stream: TcpStream) -> Result<TlsStream<TcpStream>, String> {
        let reason = Reason::default();
        self.loader.refresh(warn_about_invalid_file);
        let tls = self.loader.last_valid();
        let config = tls
            .map_err(|error| error.to_string())?
            .server_config(&reason)
            .map_err(|error| reason.describe(&error))?;
        let accepted = TlsAcceptor::from(Arc::new(config)).accept(stream).await;
        accepted.map_err(|error| reason.describe_io(&error))
    }

    /// Completes once the CRL revokes the client's certificate.
    pub(crate) fn until_revoked(
        &self,
        stream: &TlsStream<TcpStream>,
    ) -> impl Future<Output = ()> + use<> {
        let chain = stream.get_ref().1.peer_certificates();
        let check = chain.and_then(|chain| self.loader.revocation_check(chain));
        async move {
            let Some(check) = check else {
                return std::future::pending().await;
            };
            while !check.is_revoked() {
                tokio::time::sleep(RevocationCheck::INTERVAL).await;
            }
        }
    }
}

fn warn_about_invalid_file(error: &FileError) {
    log::warn!("changed TLS files cannot be used; keeping the previous ones", "error" => error.to_string());
}

fn self_signed(options: &GrpcProxy) -> Result<(PathBuf, PathBuf), String> {
    let directory = Path::new(&options.data_dir).join("fixtures").join("proxy");
    let host = options
        .listen_addr
        .rsplit_once(':')
        .map_or("", |(host, _)| host);
    let mut hosts = vec![
        "localhost".to_owned(),
        host.trim_matches(['[', ']']).to_owned(),
    ];
    hosts.retain(|host| !host.is_empty());
    hosts.dedup();
    let files =
        SelfSigned::in_directory(&directory, hosts, options.self_signed_cert_validity.into());
    let files = files.map_err(|error| error.to_string())?;
    Ok((files.certificate, files.key))
}

fn versions(min: &str, max: &str) -> Result<(Version, Version), String> {
    let parse = |flag: &str, text: &str, unset| match text {
        "" => Ok(unset),
        "TLS1.2" => Ok(Version::Tls12),
        "TLS1.3" => Ok(Version::Tls13),
        _ => Err(format!(
            "{flag} is invalid: unexpected TLS version {text:?}"
        )),
    };
    let oldest = parse("tls-min-version", min, Version::Tls12)?;
    let newest = parse("tls-max-version", max, Version::Tls13)?;
    if oldest > newest {
        return Err(format!(
            "min version ({min}) is greater than max version ({max})"
        ));
    }
    Ok((oldest, newest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_tls::ClientOptions;
    use tokio::net::TcpListener;
    use tokio_rustls::TlsConnector;

    #[test]
    fn tls_version_flags_are_parsed_and_validated() {
        assert_eq!(versions("TLS1.2", ""), Ok((Version::Tls12, Version::Tls13)));
        assert_eq!(versions("TLS1.3", ""), Ok((Version::Tls13, Version::Tls13)));
        assert_eq!(versions("", "TLS1.2"), Ok((Version::Tls12, Version::Tls12)));
        assert_eq!(
            versions("TLS1.3", "TLS1.2").unwrap_err(),
            "min version (TLS1.3) is greater than max version (TLS1.2)"
        );
        assert!(
            versions("TLS1.1", "")
                .unwrap_err()
                .starts_with("tls-min-version")
        );
    }

    /// The certificate that a client sees.
    async fn presented_certificate(server_tls: &ServerTls) -> Vec<u8> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client_socket = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let (server_socket, _) = listener.accept().await.unwrap();
        let client = ClientOptions {
            skip_verification: true,
            ..ClientOptions::default()
        };
        let connector = TlsConnector::from(Arc::new(client.config(&[]).unwrap()));
        let connected = connector.connect("localhost".try_into().unwrap(), client_socket);
        let (connected, accepted) = tokio::join!(connected, server_tls.accept(server_socket));
        accepted.unwrap();
        connected.unwrap().get_ref().1.peer_certificates().unwrap()[0].to_vec()
    }

    #[tokio::test]
    async fn a_renewed_certificate_is_presented_and_a_broken_one_is_not() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("identity.pem");
        let issue = || {
            let created = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
            std::fs::write(
                &path,
                created.cert.pem() + &created.signing_key.serialize_pem(),
            )
            .unwrap();
            created.cert.der().to_vec()
        };
        let first = issue();
        let server_tls = ServerTls::load(Settings {
            protocol: Protocol::default(),
            identity: Some((path.clone(), path.clone())),
            peer: Peer::Unverified,
            alpn: &[],
        });
        let server_tls = server_tls.unwrap();
        assert_eq!(presented_certificate(&server_tls).await, first);
        let second = issue();
        assert_eq!(presented_certificate(&server_tls).await, second);
        std::fs::write(&path, "nonsense").unwrap();
        assert_eq!(presented_certificate(&server_tls).await, second);
    }
}
