//! Why a configuration cannot be loaded. Where etcd has a message for the same case, the text is etcd's.

#![allow(missing_docs, reason = "the messages describe the variants")]

use super::MAX_REACTORS;
use super::file::FileError;
use super::ignored::Refusal;
use super::suggestion;
use super::validate::MAX_ELECTION_TIMEOUT;
use super::value::ValueError;
use std::path::PathBuf;

/// Why the configuration cannot be loaded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// It is printed on stderr, followed by the usage, and the exit code is 2.
    #[error(transparent)]
    Usage(#[from] UsageError),
    /// It is logged as `failed to verify flags`, and the exit code is 1.
    #[error(transparent)]
    Invalid(#[from] InvalidConfig),
    /// This environment variable and a flag both set the same option. The exit code is 1.
    #[error(
        "conflicting environment variable is shadowed by corresponding command-line flag (either unset environment variable or disable flag))"
    )]
    Conflict(String),
}

/// An unknown flag, or a flag with an invalid value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UsageError {
    #[error("bad flag syntax: {0}")]
    Syntax(String),
    #[error("flag provided but not defined: -{name}{}", suggestion::for_flag(.name))]
    UnknownFlag { name: String },
    #[error("flag needs an argument: -{0}")]
    NoValue(&'static str),
    #[error("invalid boolean value {value:?} for -{flag}: {error}")]
    Boolean {
        flag: &'static str,
        value: String,
        error: ValueError,
    },
    #[error("invalid value {value:?} for flag -{flag}: {error}")]
    Value {
        flag: &'static str,
        value: String,
        error: ValueError,
    },
}

/// An invalid variable or file, or settings that do not fit together.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidConfig {
    #[error("{argument:?} is not a valid flag{}", suggestion::for_argument(.argument))]
    Positional { argument: String },
    #[error("invalid value {value:?} for {name}: {error}")]
    Variable {
        name: String,
        value: String,
        error: ValueError,
    },
    #[error("open {path}: {reason}")]
    UnreadableFile { path: String, reason: String },
    #[error("{path}: {error}")]
    File { path: String, error: FileError },
    #[error(transparent)]
    Ignored(#[from] Refusal),

    #[error(
        "--proxy must be 'off': Reeve has no v2 proxy mode, and would start a member instead. To forward clients, run 'reeve gateway \
         start'; to run a member, remove the setting"
    )]
    ProxyMode,
    #[error(
        "--experimental-enable-v2v3 is not supported: Reeve's v2 API cannot read the keys that etcd stored below that prefix. Export \
         them through etcd's v2 API, remove the setting and write them again"
    )]
    V2Emulation,

    #[error(transparent)]
    LogFormat(ValueError),
    #[error("unknown logger option {0:?}")]
    UnknownLogger(String),
    #[error("multi logoutput for \"default\" is not supported yet")]
    DefaultAmongLogOutputs,
    #[error("--log-outputs requires a single file path when --log-rotate-config-json is defined")]
    RotationWithoutFile,
    #[error("improperly formatted log rotation config: {0}")]
    RotationSyntax(String),
    #[error("invalid log rotation config: not an object")]
    RotationNotObject,
    #[error("invalid log rotation config: {key}: {value}")]
    RotationValue { key: String, value: String },

    #[error("expected IP in URL for binding ({0})")]
    ListenHost(String),
    #[error("listen {0}: invalid port")]
    ListenPort(String),
    #[error(
        "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {0}"
    )]
    SharedListener(String),
    #[error(
        "--initial-advertise-peer-urls {urls:?} must be \"host:port\" (unexpected empty host ({url}))"
    )]
    PeerUrlWithoutHost { urls: String, url: String },
    #[error(
        "--advertise-client-urls {urls:?} must be in the format \"host:port\", \"unix:/path/to/socket\" or \"unixs:/path/to/socket\" \
         (unexpected empty host ({url}))"
    )]
    ClientUrlWithoutHost { urls: String, url: String },
    #[error("--advertise-client-urls is required when --listen-client-urls is set explicitly")]
    NoAdvertisedClientUrl,

    #[error(
        "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \"discovery\", \"discovery-endpoints\" or \
         \"discovery-srv\""
    )]
    V2DiscoveryAmongMethods,
    #[error(
        "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \"discovery-endpoints\" or \"discovery-srv\""
    )]
    SeveralBootstrapMethods,
    #[error("--discovery: {0}")]
    DiscoveryUrl(String),
    #[error("both --discovery-token and --discovery-endpoints must be set")]
    IncompleteDiscovery,
    #[error("--discovery-endpoints must not contain empty endpoints")]
    EmptyDiscoveryEndpoint,
    #[error("KeyFile and CertFile must both be present[key: {key}, cert: {cert}]")]
    IncompleteDiscoveryCertificate { key: PathBuf, cert: PathBuf },
    #[error(
        "--discovery-user needs a name and a password: name:password, or the password with --discovery-password"
    )]
    IncompleteDiscoveryLogin,

    #[error("--heartbeat-interval must be >0 (set to 0ms)")]
    ZeroHeartbeat,
    #[error("--election-timeout must be >0 (set to 0ms)")]
    ZeroElectionTimeout,
    #[error(
        "--election-timeout[{election}ms] should be at least as 5 times as --heartbeat-interval[{heartbeat}ms]"
    )]
    ShortElectionTimeout { election: u64, heartbeat: u64 },
    #[error(
        "--election-timeout[{0}ms] is too long, and should be set less than {MAX_ELECTION_TIMEOUT}ms"
    )]
    LongElectionTimeout(u64),
    #[error("--compact-hash-check-time must be >0 (set to 0s)")]
    ZeroHashCheckTime,

    #[error("undefined auto-compaction-mode")]
    NoCompactionMode,
    #[error("unknown auto-compaction-mode {0:?}")]
    UnknownCompactionMode(String),
    #[error("error parsing CompactionRetention: {0}")]
    RetentionNumber(ValueError),
    #[error("error parsing CompactionRetention: {}", reeve_platform::duration::describe_duration_error(.text))]
    RetentionDuration { text: String },
    #[error("error parsing CompactionRetention: the retention is too long")]
    LongRetention,

    #[error("unexpected TLS version {0:?} (must be one of: TLS1.2, TLS1.3)")]
    UnknownTlsVersion(String),
    #[error("min version ({min}) is greater than max version ({max})")]
    NoTlsVersion { min: String, max: String },
    #[error("cipher suites cannot be configured when only TLS1.3 is enabled")]
    CipherSuitesWithTls13,

    #[error(
        "distributed tracing configurition is not valid: (tracing sampling rate must be positive)"
    )]
    NegativeSamplingRate,
    #[error(
        "distributed tracing configurition is not valid: (tracing sampling rate must be less than 1000000)"
    )]
    HighSamplingRate,
    #[error("enabling feature gate {gate} requires enabling feature gate {required}")]
    GateDependency {
        gate: &'static str,
        required: &'static str,
    },
    #[error("--reactors {0} is too large (at most {MAX_REACTORS})")]
    TooManyReactors(usize),
    #[error("--checkpoint-bytes {0} must be 0 or between 1048576 (1 MiB) and 17179869184 (16 GiB)")]
    CheckpointBytes(u64),
}
