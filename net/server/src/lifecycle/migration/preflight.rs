//! The checks that a migration and its rehearsal both run before the import.

use super::PEER_TIMEOUT;
use super::setup_error::SetupError;
use super::standby::Standby;
use crate::config::Config;
use crate::replica::auth::Authentication;
use crate::replica::peer::http::PeerClient;
use crate::runtime::tls::Credentials;
use reeve_datadir::failure::Failure;
use reeve_import::access::{V2Clients, WiderAccess};
use reeve_import::etcd::V2Summary;
use reeve_import::switch::Switch;

pub(super) const NO_HARD_LINK: &str =
    "cannot create a hard link to etcd's database, so writes also pause while it is copied";

/// Tries the settings, so that invalid ones fail while etcd can still start, and opens the ports.
pub(super) fn start(config: &Config) -> Result<(PeerClient, Standby), SetupError> {
    let fatal = reeve_engine::seccomp::fatal_required_calls();
    if !fatal.is_empty() {
        return Err(SetupError::Seccomp(fatal.join(" ")));
    }

    reeve_import::installer::check(&config.data_directory())?;
    config.check_bootstrap(false)?;
    Authentication::for_config(config).map_err(SetupError::Settings)?;
    let client = PeerClient {
        timeout: PEER_TIMEOUT,
        credentials: Credentials::for_peers(config).map_err(SetupError::Settings)?,
    };
    let standby = Standby::start(config, &client.credentials)?;
    Ok((client, standby))
}

/// Applies the limits in the settings to the import.
pub(super) fn configure(switch: &mut Switch, config: &Config) {
    switch.max_request_bytes = config.api.max_request_bytes;
    switch.quota_bytes = config.quota_bytes();
}

/// Checks the v2 store, and that access does not widen. Every member runs this, because one that skips the import may have the
/// latest data.
pub(super) fn check_data(
    config: &Config,
    switch: &mut Switch,
    standby: &Standby,
) -> Result<V2Summary, Failure> {
    let v2 = switch.check_v2_store()?;
    check_access(config, switch, &v2)?;
    let has_users = switch.has_authentication() || v2.has_authentication;
    // A bridged client would lose the user in its certificate, and etcd does not apply the host whitelist to TLS connections.
    let has_certificate_users = has_users && config.client_transport_security.client_cert_auth;
    standby.allow_bridge(!has_certificate_users && !config.restricts_hosts());
    Ok(v2)
}

/// Like [`check_data`], for a member that discards its data. Its settings may be the only ones that protected the v2 keys.
pub(super) fn check_joining(config: &Config, switch: &mut Switch) -> Result<(), Failure> {
    // A store that cannot be read does not keep the member from joining, but it may have had keys and users.
    let assumed = V2Summary {
        nodes: 1,
        bytes: 0,
        has_authentication: config.api.enable_v2,
    };
    match switch.check_v2_store() {
        Ok(v2) => check_access(config, switch, &v2),
        Err(cause) => check_access(config, switch, &assumed).map_err(|error| {
            Failure::Source(format!(
                "{error}. The v2 store is assumed to have keys, because it cannot be read: {cause}"
            ))
        }),
    }
}

/// Like [`check_data`], for a restored snapshot, which has no v2 store. If Reeve saved it, the settings have already taken effect.
pub(super) fn check_restore(config: &Config, switch: &Switch) -> Result<(), Failure> {
    if switch.is_from_reeve()? {
        return Ok(());
    }
    check_access(config, switch, &V2Summary::default())
}

fn v2_clients(config: &Config) -> V2Clients {
    if !config.api.enable_v2 {
        V2Clients::None
    } else if config.listeners.listen_client_http_urls.is_empty() && !config.restricts_hosts() {
        V2Clients::All
    } else {
        V2Clients::Restricted
    }
}

/// Checks that neither the settings nor the import of the v2 store grant anything that etcd refused.
fn check_access(config: &Config, switch: &Switch, v2: &V2Summary) -> Result<(), Failure> {
    if !switch.has_authentication() {
        config
            .check_without_authentication()
            .map_err(|error| Failure::Source(error.to_string()))?;
    }

    let mut found = WiderAccess::of_v2_store(v2, v2_clients(config));
    if let Some(release) = switch.etcd_release() {
        found.extend(config.access_beyond(release));
    }
    let mut detail = String::new();
    if let keys @ [_, ..] = config.tls_keys_that_etcd_ignores() {
        found.push(WiderAccess::TlsKeys);
        detail = format!(". The top-level TLS keys are: {}", keys.join(", "));
    }
    let checked = WiderAccess::check(found, &config.migration.accepted_access);
    checked.map_err(|error| Failure::Source(format!("{error}{detail}")))
}
