//! Certificates and their expiry.

use crate::options::Globals;
use reeve_doctor::certificates::in_file;
use reeve_tls::ClientOptions;
use rustls::ClientConfig;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

pub(super) use reeve_doctor::certificates::{Certificate, read};

/// The certificates in `--cert` and `--cacert`.
pub(crate) fn own(globals: &Globals) -> Vec<Certificate> {
    let in_flag = |path: &Option<String>| {
        path.iter()
            .flat_map(|path| in_file(Path::new(path)))
            .collect()
    };
    let now = UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs()
        .cast_signed();
    [
        in_flag(&globals.cert),
        cas_in_use(in_flag(&globals.cacert), now),
    ]
    .concat()
}

/// A bundle often keeps a CA that has been replaced, so an expired CA counts only if all have expired.
fn cas_in_use(mut bundle: Vec<Certificate>, now: i64) -> Vec<Certificate> {
    let is_valid = |ca: &Certificate| ca.not_after >= now;
    if bundle.iter().any(is_valid) {
        bundle.retain(is_valid);
    }
    bundle
}

/// The TLS configuration for HTTP requests, from the same flags as for gRPC.
pub(super) fn config(globals: &Globals) -> Result<Arc<ClientConfig>, String> {
    let options = ClientOptions {
        ca_file: globals.cacert.as_ref().map(PathBuf::from),
        identity: globals.identity(),
        skip_verification: globals.insecure_skip_tls_verify,
    };
    options
        .config(&[])
        .map(Arc::new)
        .map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expired_ca_is_reported_only_if_no_other_is_valid() {
        let bundle = [5, 20].map(|not_after| Certificate {
            subject: String::new(),
            common_name: None,
            not_after,
        });
        assert_eq!(cas_in_use(bundle.to_vec(), 10), bundle[1..]);
        assert_eq!(cas_in_use(bundle.to_vec(), 30), bundle);
    }
}
