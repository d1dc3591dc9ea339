//! Validates the configuration as a whole, with etcd's messages.

use super::defaults::{
    Config, DEFAULT_AUTH_TOKEN_TTL, DEFAULT_BCRYPT_COST, DEFAULT_CLUSTER, DEFAULT_NAME,
};
use super::load::{Notice, notice};
use super::retired;
use super::url::Url;
use super::without_effect;
use reeve_engine::wal::{DEFAULT_SEGMENT_BYTES, largest_entry};
use reeve_platform::duration::format_duration;
use reeve_platform::log::Level;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Longest election timeout in milliseconds.
const MAX_ELECTION_TIMEOUT: u64 = 50_000;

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
        true => config.advertise_client_urls.clear(),
        false => {}
    }
    let uses_discovery = !config.discovery_srv.is_empty()
        || !config.discovery_srv_name.is_empty()
        || config.discovery.is_wanted();
    if uses_discovery && !config.given.contains("initial-cluster") {
        config.initial_cluster.clear();
    }
    if config.discovery.is_wanted() {
        // Member IDs are derived from the discovery token or URL, so that different clusters get different IDs. At most one of the
        // two is set.
        config.initial_cluster_token = [&*config.discovery.token, &config.discovery.url].concat();
    }
    if config.name != DEFAULT_NAME && config.initial_cluster == DEFAULT_CLUSTER {
        config.initial_cluster = config.initial_cluster_entries();
        config.settings_mut().is_cluster_derived = true;
    }
    if config.warning_unary_request_duration.is_zero() {
        config.warning_unary_request_duration = Duration::from_millis(300);
    }
}

/// Replaces out-of-range values, with a warning for each.
pub(super) fn replace_out_of_range(config: &mut Config, notices: &mut Vec<Notice>) {
    let mut warn = |flag: &str, given: &dyn Display, used: &dyn Display, reason: &str| {
        let message = format!("--{flag} {given} is not supported; using {used}");
        let fields = vec![("reason", reason.to_owned())];
        notices.push(notice(Level::Warn, message, fields));
    };
    let bytes = &mut config.max_request_bytes;
    if *bytes > MAX_REQUEST_BYTES {
        let reason = "the WAL accepts requests of up to 31 MiB";
        warn("max-request-bytes", bytes, &MAX_REQUEST_BYTES, reason);
        *bytes = MAX_REQUEST_BYTES;
    }
    let cost = &mut config.bcrypt_cost;
    if !BCRYPT_COSTS.contains(cost) {
        let reason = "the bcrypt cost must be between 4 and 31";
        warn("bcrypt-cost", cost, &DEFAULT_BCRYPT_COST, reason);
        *cost = DEFAULT_BCRYPT_COST;
    }
    if config.auth_token_ttl == 0 {
        let reason = "the TTL must be at least 1s";
        warn("auth-token-ttl", &0, &DEFAULT_AUTH_TOKEN_TTL, reason);
        config.auth_token_ttl = DEFAULT_AUTH_TOKEN_TTL;
    }
    let progress = &mut config.watch_progress_notify_interval;
    if !progress.is_zero() && *progress < MIN_PROGRESS_INTERVAL {
        let (given, used) = (
            format_duration(*progress),
            format_duration(MIN_PROGRESS_INTERVAL),
        );
        let reason = "this is the minimum interval";
        warn("watch-progress-notify-interval", &given, &used, reason);
        *progress = MIN_PROGRESS_INTERVAL;
    }
    if !["basic", "extensive"].contains(&&*config.metrics) {
        let reason = "the valid values are 'basic' and 'extensive'";
        warn("metrics", &config.metrics, &"basic", reason);
        "basic".clone_into(&mut config.metrics);
    }
    // The next three are the defaults of etcd 3.4.
    if config.logger == "capnslog" {
        warn("logger", &config.logger, &"zap", "Reeve has one logger");
        "zap".clone_into(&mut config.logger);
    }
    if config.discovery_fallback == "proxy" {
        let reason = "Reeve has no v2 proxy mode";
        warn("discovery-fallback", &"proxy", &"exit", reason);
        "exit".clone_into(&mut config.discovery_fallback);
    }
    if config.auto_compaction_mode.is_empty() {
        let reason = "etcd 3.4 and 3.5 do not compact without a mode";
        warn("auto-compaction-mode", &"''", &"no auto compaction", reason);
        "periodic".clone_into(&mut config.auto_compaction_mode);
        "0".clone_into(&mut config.auto_compaction_retention);
    }
}

/// Validates the configuration. The error is a message for the operator.
pub(super) fn check(config: &Config, notices: &mut Vec<Notice>) -> Result<(), String> {
    retired::check(config)?;
    check_log(config, notices)?;
    for urls in [
        &config.listen_peer_urls,
        &config.listen_client_urls,
        &config.listen_client_http_urls,
        &config.listen_metrics_urls,
    ] {
        check_bind(urls)?;
    }
    check_disjoint(config)?;
    check_host(
        &config.initial_advertise_peer_urls,
        "--initial-advertise-peer-urls",
        "\"host:port\"",
    )?;
    let form = "in the format \"host:port\", \"unix:/path/to/socket\" or \"unixs:/path/to/socket\"";
    check_host(
        &config.advertise_client_urls,
        "--advertise-client-urls",
        form,
    )?;
    check_discovery(config)?;
    check_timeouts(config)?;
    if config.advertise_client_urls.is_empty() {
        let text =
            "--advertise-client-urls is required when --listen-client-urls is set explicitly";
        return Err(text.to_owned());
    }
    config.check_auto_compaction(notices)?;
    config.distributed_tracing.check()?;
    config.feature_gates.check()?;
    config.tls_versions()?;
    if config.reactors > super::MAX_REACTORS {
        return Err(format!(
            "--reactors {} is too large (at most {})",
            config.reactors,
            super::MAX_REACTORS
        ));
    }
    if config.checkpoint_bytes != 0 && !(1 << 20..=1 << 34).contains(&config.checkpoint_bytes) {
        return Err(format!(
            "--checkpoint-bytes {} must be 0 or between 1048576 (1 MiB) and 17179869184 (16 GiB)",
            config.checkpoint_bytes
        ));
    }
    if config.name == DEFAULT_NAME {
        let message = "it isn't recommended to use default name, please set a value for --name. Note that etcd might run into issue when multiple members have the same default name";
        notices.push(notice(
            Level::Warn,
            message,
            vec![("name", config.name.clone())],
        ));
    }
    if config.unsafe_no_fsync {
        let message = "UNSAFE: --unsafe-no-fsync is set; a power failure or kernel crash can lose acknowledged writes and corrupt the data directory";
        notices.push(notice(Level::Warn, message, vec![]));
    }
    without_effect::warn(config, notices);
    Ok(())
}

/// Validates the logging flags.
fn check_log(config: &Config, notices: &mut Vec<Notice>) -> Result<(), String> {
    match &*config.logger {
        "zap" => {}
        other => return Err(format!("unknown logger option {other:?}")),
    }
    let has = |output: &str| config.log_outputs.iter().any(|given| given == output);
    if config.log_outputs.len() > 1 && has("default") {
        return Err("multi logoutput for \"default\" is not supported yet".to_owned());
    }
    let (_, unknown) = config.read_log_rotation()?;
    for key in unknown {
        let message = "--log-rotation-config-json has a key that has no effect";
        notices.push(notice(Level::Warn, message, vec![("key", key)]));
    }
    Ok(())
}

/// Checks that at most one bootstrap method is configured, and that it is complete.
fn check_discovery(config: &Config) -> Result<(), String> {
    let discovery = &config.discovery;
    let methods = [
        !config.initial_cluster.is_empty(),
        !config.discovery_srv.is_empty(),
        !discovery.endpoints.is_empty(),
    ];
    if !discovery.url.is_empty() {
        if methods.contains(&true) {
            let text = "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \"discovery\", \"discovery-endpoints\" or \"discovery-srv\"";
            return Err(text.to_owned());
        }
        let url = reeve_v2::client::parse_url(&discovery.url);
        url.map_err(|error| format!("--discovery: {error}"))?;
    }
    if methods.iter().filter(|method| **method).count() > 1 {
        let text = "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \"discovery-endpoints\" or \"discovery-srv\"";
        return Err(text.to_owned());
    }
    if discovery.token.is_empty() != discovery.endpoints.is_empty() {
        return Err("both --discovery-token and --discovery-endpoints must be set".to_owned());
    }
    if discovery.endpoints.iter().any(String::is_empty) {
        return Err("--discovery-endpoints must not contain empty endpoints".to_owned());
    }
    let (key, certificate) = (&discovery.key, &discovery.cert);
    if key.as_os_str().is_empty() != certificate.as_os_str().is_empty() {
        return Err(format!(
            "KeyFile and CertFile must both be present[key: {}, cert: {}]",
            key.display(),
            certificate.display()
        ));
    }
    match discovery.login() {
        Some((name, password)) if name.is_empty() || password.is_empty() => {
            Err("--discovery-user needs a name and a password: name:password, or the password with --discovery-password".to_owned())
        }
        _ => Ok(()),
    }
}

fn check_timeouts(config: &Config) -> Result<(), String> {
    let (heartbeat, election) = (config.heartbeat_interval, config.election_timeout);
    if heartbeat == 0 {
        return Err("--heartbeat-interval must be >0 (set to 0ms)".to_owned());
    }
    if election == 0 {
        return Err("--election-timeout must be >0 (set to 0ms)".to_owned());
    }
    if heartbeat.saturating_mul(5) > election {
        return Err(format!(
            "--election-timeout[{election}ms] should be at least as 5 times as --heartbeat-interval[{heartbeat}ms]"
        ));
    }
    if election > MAX_ELECTION_TIMEOUT {
        return Err(format!(
            "--election-timeout[{election}ms] is too long, and should be set less than {MAX_ELECTION_TIMEOUT}ms"
        ));
    }
    if config.compact_hash_check_time.is_zero() {
        return Err("--compact-hash-check-time must be >0 (set to 0s)".to_owned());
    }
    Ok(())
}

/// Listen URLs must contain IP addresses, not host names.
fn check_bind(urls: &[Url]) -> Result<(), String> {
    for url in urls {
        if !url.is_unix() && url.socket_address().is_none() {
            return Err(format!("expected IP in URL for binding ({url})"));
        }
        if url.port.is_none() {
            return Err(format!("listen {url}: invalid port"));
        }
    }
    Ok(())
}

/// An address cannot be in both `--listen-client-urls` and `--listen-client-http-urls`.
fn check_disjoint(config: &Config) -> Result<(), String> {
    let address = |url: &Url| (url.socket_address(), url.path.clone());
    let mut http = config.listen_client_http_urls.iter();
    let taken = |url: &&Url| {
        config
            .listen_client_urls
            .iter()
            .any(|listen| address(listen) == address(url))
    };
    match http.find(taken) {
        Some(url) => Err(format!(
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {url}"
        )),
        None => Ok(()),
    }
}

fn check_host(urls: &[Url], flag: &str, form: &str) -> Result<(), String> {
    let Some(url) = urls
        .iter()
        .find(|url| !url.is_unix() && url.host.is_empty())
    else {
        return Ok(());
    };
    let all: Vec<String> = urls.iter().map(Url::to_string).collect();
    Err(format!(
        "{flag} {:?} must be {form} (unexpected empty host ({url}))",
        all.join(",")
    ))
}
