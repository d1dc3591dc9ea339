//! Flags that etcd 3.4, 3.5 or 3.6 has and etcd 3.7 lacks. Installers still write them, so each one sets its successor or has a
//! reason in `without_effect`. Only a mode that Reeve cannot provide is refused.

use super::{
    error::InvalidConfig,
    flags::{Flag, Kind},
    load::{Notice, notice},
    settings::Config,
    value::{Syntax, ValueError, parse_bool},
};
use reeve_platform::log::Level;

macro_rules! renamed {
    ($name:expr, $successor:literal) => {
        Flag::new(
            $name,
            "",
            Kind::Renamed($successor),
            concat!("Former name of --", $successor, "."),
        )
    };
}
/// A flag that lost its `experimental-` prefix in etcd 3.6.
macro_rules! graduated {
    ($successor:literal) => {
        renamed!(concat!("experimental-", $successor), $successor)
    };
}
macro_rules! gate {
    ($name:literal, $gate:literal) => {
        Flag::new(
            $name,
            "",
            Kind::Gate($gate),
            concat!("Sets the feature gate ", $gate, "."),
        )
    };
}

const PROXY: &str = "proxy";
const V2V3: &str = "experimental-enable-v2v3";

const MILLISECONDS: Kind = Kind::unused::<u64>();

#[rustfmt::skip]
pub(super) const FLAGS: &[Flag] = &[
    graduated!("backend-bbolt-freelist-type"),
    graduated!("bootstrap-defrag-threshold-megabytes"),
    graduated!("compact-hash-check-time"),
    graduated!("compaction-batch-limit"),
    graduated!("compaction-sleep-interval"),
    graduated!("corrupt-check-time"),
    graduated!("distributed-tracing-address"),
    graduated!("distributed-tracing-instance-id"),
    graduated!("distributed-tracing-sampling-rate"),
    graduated!("distributed-tracing-service-name"),
    graduated!("downgrade-check-time"),
    graduated!("enable-distributed-tracing"),
    graduated!("memory-mlock"),
    graduated!("peer-skip-client-san-verification"),
    graduated!("snapshot-catchup-entries"),
    graduated!("warning-apply-duration"),
    graduated!("warning-unary-request-duration"),
    graduated!("watch-progress-notify-interval"),
    renamed!("log-output", "log-outputs"),
    gate!("experimental-compact-hash-check-enabled", "CompactHashCheck"),
    gate!("experimental-enable-lease-checkpoint", "LeaseCheckpoint"),
    gate!("experimental-enable-lease-checkpoint-persist", "LeaseCheckpointPersist"),
    gate!("experimental-initial-corrupt-check", "InitialCorruptCheck"),
    gate!("experimental-stop-grpc-service-on-defrag", "StopGRPCServiceOnDefrag"),
    gate!("experimental-txn-mode-write-with-shared-buffer", "TxnModeWriteWithSharedBuffer"),
    Flag::new("debug", "false", Kind::Value(Syntax::Bool, set_debug), "Same as --log-level=debug, unless --log-level is set."),
    Flag::new("discovery-proxy", "", Kind::unused::<String>(), "HTTP proxy for the v2 discovery service."),
    Flag::new("log-package-levels", "", Kind::unused::<String>(), "Log levels of etcd's Go packages."),
    Flag::new("next-cluster-version-compatible", "false", Kind::unused::<bool>(), "Let etcd join a cluster of the next minor version."),
    Flag::new("proxy-dial-timeout", "1000", MILLISECONDS, "Dial timeout of the v2 proxy."),
    Flag::new("proxy-failure-wait", "5000", MILLISECONDS, "Time for which the v2 proxy avoids a failed endpoint."),
    Flag::new("proxy-read-timeout", "0", MILLISECONDS, "Read timeout of the v2 proxy."),
    Flag::new("proxy-refresh-interval", "30000", MILLISECONDS, "Interval at which the v2 proxy refreshes its endpoints."),
    Flag::new("proxy-write-timeout", "5000", MILLISECONDS, "Write timeout of the v2 proxy."),
    Flag::new(PROXY, "off", Kind::Unsupported, "Run as a v2 proxy instead of a member. Only 'off' is supported."),
    Flag::new(V2V3, "", Kind::Unsupported, "Store v2 keys below this v3 prefix. Refused together with --enable-v2."),
];

fn set_debug(config: &mut Config, text: &str) -> Result<(), ValueError> {
    let is_on = parse_bool(text)?;
    if !config.given.contains("log-level") {
        config.logging.log_level = if is_on { Level::Debug } else { Level::Info };
    }
    Ok(())
}

/// Turns an invalid value of one of these flags into a warning, for variables and file keys. The etcd versions that lack the flag
/// ignore it there whatever its value, so a working configuration may contain an invalid one.
pub(super) fn tolerate<E: std::fmt::Display>(
    flag: &Flag,
    result: Result<(), E>,
    notices: &mut Vec<Notice>,
) -> Result<(), E> {
    match result {
        Err(error) if FLAGS.iter().any(|known| known.name == flag.name) => {
            let message = format!("ignoring an invalid value for --{}", flag.name);
            notices.push(notice(
                Level::Warn,
                message,
                vec![("error", error.to_string())],
            ));
            Ok(())
        }
        other => other,
    }
}

/// Logs each former name that is set, and marks its successor as set.
pub(super) fn complete(config: &mut Config, notices: &mut Vec<Notice>) {
    for flag in FLAGS {
        if !config.given.contains(flag.name) {
            continue;
        }
        let (successor, is_overridden) = match flag.kind {
            Kind::Renamed(name) => (format!("--{name}"), !config.given.insert(name)),
            Kind::Gate(gate) => (
                format!("the feature gate {gate}"),
                config.member.feature_gates.is_named(gate),
            ),
            _ => continue,
        };
        let name = flag.name;
        notices.push(if is_overridden {
            let fields = vec![("reason", format!("{successor} is also set"))];
            notice(Level::Warn, format!("ignoring --{name}"), fields)
        } else {
            let message = format!("--{name} is a former name; it sets {successor}");
            notice(Level::Info, message, vec![])
        });
    }
}

/// Refuses the modes that Reeve lacks. Ignoring them would turn a read-only proxy into a writable member, or hide v2 keys.
pub(super) fn check(config: &Config) -> Result<(), InvalidConfig> {
    if config.given.contains(PROXY) {
        return Err(InvalidConfig::ProxyMode);
    }
    if config.given.contains(V2V3) && config.api.enable_v2 {
        return Err(InvalidConfig::V2Emulation);
    }
    Ok(())
}
