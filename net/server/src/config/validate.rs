//! Validates the configuration as a whole, with etcd's messages.

use super::error::InvalidConfig;
use super::load::{Notice, notice};
use super::retired;
use super::settings::{Config, Tracing};
use super::url::Url;
use super::without_effect;
use reeve_engine::wal::{DEFAULT_SEGMENT_BYTES, largest_entry};
use reeve_platform::duration::format_duration;
use reeve_platform::log::Level;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Longest election timeout in milliseconds.
pub(super) const MAX_ELECTION_TIMEOUT: u64 = 50_000;

/// The minimum interval of watch progress notifications.
const MIN_PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The costs that bcrypt supports.
const BCRYPT_COSTS: RangeInclusive<u32> = 4..=31;

/// The upper limit for `--max-request-bytes`: the encoded command must fit into a log entry.
const MAX_REQUEST_BYTES: u64 = 31 << 20;

// The request limit must leave space for the encoding overhead. A transaction with very many small operations may need more
// overhead, and is then rejected when it is proposed.
const _: () =
    assert!(MAX_REQUEST_BYTES as usize + (512 << 10) < largest_entry(DEFAULT_SEGMENT_BYTES));

/// Fills in the values that are derived from others.
pub(super) fn complete(config: &mut Config, is_from_file: bool, notices: &mut Vec<Notice>) {
    // Setting `--listen-client-urls` requires `--advertise-client-urls`. etcd does not enforce this for a configuration file.
    let has = |flag: &str| config.given.contains(flag);
    match has("listen-client-urls") && !has("advertise-client-urls") {
        true if is_from_file => {
            let message = "advertise-client-urls is not set in the configuration file; advertising the default address";
            notices.push(notice(Level::Warn, message, vec![]));
        }
        true => config.cluster.advertise_client_urls.clear(),
        false => {}
    }
    let uses_discovery = !config.discovery.srv.is_empty()
        || !config.discovery.srv_name.is_empty()
        || config.discovery.is_wanted();
    if uses_discovery && !config.given.contains("initial-cluster") {
        config.cluster.initial_cluster.clear();
    }
    if config.discovery.is_wanted() {
        // Member IDs are derived from the discovery token or URL, so that different clusters get different IDs. At most one of the
        // two is set.
        config.cluster.initial_cluster_token =
            [&*config.discovery.token, &config.discovery.url].concat();
    }

    let defaults = Config::default();
    if config.member.name != defaults.member.name
        && config.cluster.initial_cluster == defaults.cluster.initial_cluster
    {
        config.cluster.initial_cluster = config.initial_cluster_entries();
        config.is_cluster_derived = true;
    }
    if config.monitoring.warning_unary_request_duration.is_zero() {
        config.monitoring.warning_unary_request_duration =
            defaults.monitoring.warning_unary_request_duration;
    }
}

/// Replaces out-of-range values, with a warning for each.
pub(super) fn replace_out_of_range(config: &mut Config, notices: &mut Vec<Notice>) {
    let mut warn = |flag: &str, given: &dyn Display, used: &dyn Display, reason: &str| {
        let message = format!("--{flag} {given} is not supported; using {used}");
        let fields = vec![("reason", reason.to_owned())];
        notices.push(notice(Level::Warn, message, fields));
    };
    let default_auth = Config::default().auth;

    let bytes = &mut config.api.max_request_bytes;
    if *bytes > MAX_REQUEST_BYTES {
        let reason = "the WAL accepts requests of up to 31 MiB";
        warn("max-request-bytes", bytes, &MAX_REQUEST_BYTES, reason);
        *bytes = MAX_REQUEST_BYTES;
    }
    let cost = &mut config.auth.bcrypt_cost;
    if !BCRYPT_COSTS.contains(cost) {
        let reason = "the bcrypt cost must be between 4 and 31";
        warn("bcrypt-cost", cost, &default_auth.bcrypt_cost, reason);
        *cost = default_auth.bcrypt_cost;
    }
    if config.auth.auth_token_ttl == 0 {
        let reason = "the TTL must be at least 1s";
        warn("auth-token-ttl", &0, &default_auth.auth_token_ttl, reason);
        config.auth.auth_token_ttl = default_auth.auth_token_ttl;
    }
    let progress = &mut config.api.watch_progress_notify_interval;
    if !progress.is_zero() && *progress < MIN_PROGRESS_INTERVAL {
        let (given, used) = (
            format_duration(*progress),
            format_duration(MIN_PROGRESS_INTERVAL),
        );
        let reason = "this is the minimum interval";
        warn("watch-progress-notify-interval", &given, &used, reason);
        *progress = MIN_PROGRESS_INTERVAL;
    }
    if !["basic", "extensive"].contains(&&*config.monitoring.metrics) {
        let reason = "the valid values are 'basic' and 'extensive'";
        warn("metrics", &config.monitoring.metrics, &"basic", reason);
        "basic".clone_into(&mut config.monitoring.metrics);
    }
    // The next three are the defaults of etcd 3.4.
    if config.logging.logger == "capnslog" {
        warn(
            "logger",
            &config.logging.logger,
            &"zap",
            "Reeve has one logger",
        );
        "zap".clone_into(&mut config.logging.logger);
    }
    if config.discovery.fallback == "proxy" {
        let reason = "Reeve has no v2 proxy mode";
        warn("discovery-fallback", &"proxy", &"exit", reason);
        "exit".clone_into(&mut config.discovery.fallback);
    }
    if config.storage.auto_compaction_mode.is_empty() {
        let reason = "etcd 3.4 and 3.5 do not compact without a mode";
        warn("auto-compaction-mode", &"''", &"no auto compaction", reason);
        "periodic".clone_into(&mut config.storage.auto_compaction_mode);
        "0".clone_into(&mut config.storage.auto_compaction_retention);
    }
}

/// Validates the configuration, and warns about risky settings.
pub(super) fn check(config: &Config, notices: &mut Vec<Notice>) -> Result<(), InvalidConfig> {
    retired::check(config)?;
    check_log(config, notices)?;
    for urls in [
        &config.listeners.listen_peer_urls,
        &config.listeners.listen_client_urls,
        &config.listeners.listen_client_http_urls,
        &config.listeners.listen_metrics_urls,
    ] {
        check_bind(urls)?;
    }
    check_disjoint(config)?;
    if let Some((urls, url)) = without_host(&config.cluster.initial_advertise_peer_urls) {
        return Err(InvalidConfig::PeerUrlWithoutHost { urls, url });
    }
    if let Some((urls, url)) = without_host(&config.cluster.advertise_client_urls) {
        return Err(InvalidConfig::ClientUrlWithoutHost { urls, url });
    }

    check_discovery(config)?;
    check_timeouts(config)?;
    if config.cluster.advertise_client_urls.is_empty() {
        return Err(InvalidConfig::NoAdvertisedClientUrl);
    }
    config.check_auto_compaction(notices)?;
    check_tracing(&config.distributed_tracing)?;
    config.member.feature_gates.check()?;
    config.tls_versions()?;
    if config.member.reactors > super::MAX_REACTORS {
        return Err(InvalidConfig::TooManyReactors(config.member.reactors));
    }
    if config.storage.checkpoint_bytes != 0
        && !(1 << 20..=1 << 34).contains(&config.storage.checkpoint_bytes)
    {
        return Err(InvalidConfig::CheckpointBytes(
            config.storage.checkpoint_bytes,
        ));
    }

    if config.member.name == Config::default().member.name {
        let message = "it isn't recommended to use default name, please set a value for --name. Note that etcd might run into issue when multiple members have the same default name";
        notices.push(notice(
            Level::Warn,
            message,
            vec![("name", config.member.name.clone())],
        ));
    }
    if config.storage.unsafe_no_fsync {
        let message = "UNSAFE: --unsafe-no-fsync is set; a power failure or kernel crash can lose acknowledged writes and corrupt the data directory";
        notices.push(notice(Level::Warn, message, vec![]));
    }
    without_effect::warn(config, notices);
    Ok(())
}

/// Validates the logging flags.
fn check_log(config: &Config, notices: &mut Vec<Notice>) -> Result<(), InvalidConfig> {
    match &*config.logging.logger {
        "zap" => {}
        other => return Err(InvalidConfig::UnknownLogger(other.to_owned())),
    }
    let has = |output: &str| {
        config
            .logging
            .log_outputs
            .iter()
            .any(|given| given == output)
    };
    if config.logging.log_outputs.len() > 1 && has("default") {
        return Err(InvalidConfig::DefaultAmongLogOutputs);
    }
    let (_, unknown) = config.read_log_rotation()?;
    for key in unknown {
        let message = "--log-rotation-config-json has a key that has no effect";
        notices.push(notice(Level::Warn, message, vec![("key", key)]));
    }
    Ok(())
}

/// Checks that at most one bootstrap method is configured, and that it is complete.
fn check_discovery(config: &Config) -> Result<(), InvalidConfig> {
    let discovery = &config.discovery;
    let methods = [
        !config.cluster.initial_cluster.is_empty(),
        !config.discovery.srv.is_empty(),
        !discovery.endpoints.is_empty(),
    ];
    if !discovery.url.is_empty() {
        if methods.contains(&true) {
            return Err(InvalidConfig::V2DiscoveryAmongMethods);
        }
        let url = reeve_v2::client::parse_url(&discovery.url);
        url.map_err(|error| InvalidConfig::DiscoveryUrl(error.to_string()))?;
    }
    if methods.iter().filter(|method| **method).count() > 1 {
        return Err(InvalidConfig::SeveralBootstrapMethods);
    }
    if discovery.token.is_empty() != discovery.endpoints.is_empty() {
        return Err(InvalidConfig::IncompleteDiscovery);
    }
    if discovery.endpoints.iter().any(String::is_empty) {
        return Err(InvalidConfig::EmptyDiscoveryEndpoint);
    }
    let (key, certificate) = (&discovery.key, &discovery.cert);
    if key.as_os_str().is_empty() != certificate.as_os_str().is_empty() {
        return Err(InvalidConfig::IncompleteDiscoveryCertificate {
            key: key.clone(),
            cert: certificate.clone(),
        });
    }
    match discovery.login() {
        Some((name, password)) if name.is_empty() || password.is_empty() => {
            Err(InvalidConfig::IncompleteDiscoveryLogin)
        }
        _ => Ok(()),
    }
}

fn check_timeouts(config: &Config) -> Result<(), InvalidConfig> {
    let (heartbeat, election) = (config.raft.heartbeat_interval, config.raft.election_timeout);
    if heartbeat == 0 {
        return Err(InvalidConfig::ZeroHeartbeat);
    }
    if election == 0 {
        return Err(InvalidConfig::ZeroElectionTimeout);
    }
    if heartbeat.saturating_mul(5) > election {
        return Err(InvalidConfig::ShortElectionTimeout {
            election,
            heartbeat,
        });
    }
    if election > MAX_ELECTION_TIMEOUT {
        return Err(InvalidConfig::LongElectionTimeout(election));
    }
    if config.recovery.compact_hash_check_time.is_zero() {
        return Err(InvalidConfig::ZeroHashCheckTime);
    }
    Ok(())
}

/// Listen URLs must contain IP addresses, not host names.
fn check_bind(urls: &[Url]) -> Result<(), InvalidConfig> {
    for url in urls {
        if !url.is_unix() && url.socket_address().is_none() {
            return Err(InvalidConfig::ListenHost(url.to_string()));
        }
        if url.port.is_none() {
            return Err(InvalidConfig::ListenPort(url.to_string()));
        }
    }
    Ok(())
}

/// An address cannot be in both `--listen-client-urls` and `--listen-client-http-urls`.
fn check_disjoint(config: &Config) -> Result<(), InvalidConfig> {
    let address = |url: &Url| (url.socket_address(), url.path.clone());
    let mut http = config.listeners.listen_client_http_urls.iter();
    let taken = |url: &&Url| {
        config
            .listeners
            .listen_client_urls
            .iter()
            .any(|listen| address(listen) == address(url))
    };
    match http.find(taken) {
        Some(url) => Err(InvalidConfig::SharedListener(url.to_string())),
        None => Ok(()),
    }
}

/// If one of `urls` has no host, the whole list and that URL.
fn without_host(urls: &[Url]) -> Option<(String, String)> {
    let url = urls
        .iter()
        .find(|url| !url.is_unix() && url.host.is_empty())?;
    let all: Vec<String> = urls.iter().map(Url::to_string).collect();
    Some((all.join(","), url.to_string()))
}

fn check_tracing(tracing: &Tracing) -> Result<(), InvalidConfig> {
    match tracing.sampling_rate {
        _ if !tracing.is_enabled => Ok(()),
        ..0 => Err(InvalidConfig::NegativeSamplingRate),
        0..=1_000_000 => Ok(()),
        _ => Err(InvalidConfig::HighSamplingRate),
    }
}
