//! etcdctl's environment variables. A shell's `ETCDCTL_ENDPOINTS` may name production, so it alone never directs the load.

use std::path::PathBuf;

use crate::options::TargetOptions;

/// `ETCDCTL_ENDPOINTS` names servers other than the default, so neither is safe to assume.
#[derive(Debug, thiserror::Error)]
#[error(
    "ETCDCTL_ENDPOINTS is set, but reeve-bench writes keys and uses that variable only for a cluster of `reeve local`. Pass \
     --endpoints=\"$ETCDCTL_ENDPOINTS\" to put load on those servers, or --endpoints=127.0.0.1:2379 for the default"
)]
pub(crate) struct UnconfirmedEndpoints;

/// The endpoints for a command line without `--endpoints`; `None` selects the default.
pub(crate) fn endpoints(
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Option<String>, UnconfirmedEndpoints> {
    let endpoints = variable("ETCDCTL_ENDPOINTS").unwrap_or_default();
    let address = endpoints.trim_start_matches("http://");
    if ["", "127.0.0.1:2379", "localhost:2379"].contains(&address) {
        return Ok(None);
    }
    // Only `reeve local` prints this variable. It no longer matches once the shell is pointed at another cluster.
    if variable("REEVE_LOCAL_ENDPOINTS").is_some_and(|local| local == endpoints) {
        return Ok(Some(endpoints));
    }
    Err(UnconfirmedEndpoints)
}

/// Fills in the credentials that the flags omit. Only `record` may do so, because it does not write.
pub(crate) fn add_credentials(
    target: &mut TargetOptions,
    variable: impl Fn(&str) -> Option<String>,
) {
    let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
    target.cert = target
        .cert
        .take()
        .or(variable("ETCDCTL_CERT").map(PathBuf::from));
    target.key = target
        .key
        .take()
        .or(variable("ETCDCTL_KEY").map(PathBuf::from));
    let user = target.user.take().or(variable("ETCDCTL_USER"));
    target.user = user.map(|user| match variable("ETCDCTL_PASSWORD") {
        Some(password) if !user.contains(':') => format!("{user}:{password}"),
        _ => user,
    });
}

/// The CA bundle for TLS endpoints without `--cacert`.
pub(crate) fn cacert() -> Option<PathBuf> {
    let path = std::env::var_os("ETCDCTL_CACERT");
    path.filter(|path| !path.is_empty()).map(PathBuf::from)
}
