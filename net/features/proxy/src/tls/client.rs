//! TLS for connections to cluster members.

use crate::options::GrpcProxy;
use reeve_platform::log;
use reeve_tls::{ClientOptions, read_certificates};
use rustls::ClientConfig;
use std::path::Path;
use std::sync::Arc;

/// The TLS configurations for connections to members.
#[derive(Clone, Debug)]
pub(crate) struct ClientTls {
    /// For gRPC.
    pub(crate) requests: Arc<ClientConfig>,
    /// For HTTP endpoints such as `/metrics`.
    pub(crate) pages: Arc<ClientConfig>,
}

impl ClientTls {
    /// Whether endpoints without a scheme use TLS.
    pub(crate) fn is_enabled(options: &GrpcProxy) -> bool {
        let files = [&options.cacert, &options.cert, &options.key];
        options.insecure_skip_tls_verify || files.iter().any(|path| !path.is_empty())
    }

    pub(crate) fn new(options: &GrpcProxy) -> Result<Self, String> {
        if options.insecure_skip_tls_verify {
            log::warn!(
                "--insecure-skip-tls-verify was given, this grpc proxy process skips authentication of etcd server \
                 TLS certificates. This option should be enabled only for testing purposes."
            );
        }
        let identity = match (&*options.cert, &*options.key) {
            ("", "") => None,
            (_, "") | ("", _) => return Err("--cert and --key must be set together".to_owned()),
            (certificate, key) => {
                require_empty_common_name(certificate)?;
                Some((certificate.into(), key.into()))
            }
        };
        let client = ClientOptions {
            ca_file: super::optional_path(&options.cacert),
            identity,
            skip_verification: options.insecure_skip_tls_verify,
        };
        let requests = client.config(&["h2"]).map_err(|error| error.to_string())?;
        let mut pages = requests.clone();
        pages.alpn_protocols.clear();
        Ok(ClientTls {
            requests: Arc::new(requests),
            pages: Arc::new(pages),
        })
    }
}

/// Rejects a client certificate with a common name. A member that authenticates by common name would treat every client of the
/// proxy as that user.
fn require_empty_common_name(path: &str) -> Result<(), String> {
    let chain = read_certificates(Path::new(path)).map_err(|error| error.to_string())?;
    match chain.first().map(|leaf| leaf.common_name()) {
        Some("") | None => Ok(()),
        Some(name) => Err(format!("cert has non empty Common Name ({name}): {path}")),
    }
}
