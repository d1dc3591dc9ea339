//! The output of `--help` and `--version`.

use super::{COMMIT, ETCD_VERSION, REEVE_VERSION, table::SECTIONS};
use std::fmt::Write as _;

/// The usage, also printed after a bad flag.
pub const USAGE: &str = "Usage:

  reeve [flags]
    Start a server.

  reeve local [--members N] [--tls]
    Run a temporary cluster on the loopback interface, until Ctrl-C. Add --help to list its flags.

  reeve rebuild [flags]
    Replace a corrupt member with a new one at the same addresses. Pass the member's usual flags. See docs/operating/recovery.md.
    TLS and login for the other members' client ports are set as for etcdctl: --cacert, --cert, --key, --insecure-skip-tls-verify,
    --user and --password, or their ETCDCTL_ variables. By default the member's own certificates are used.

  reeve gateway start [flags], reeve grpc-proxy start [flags]
    Start a TCP gateway or a gRPC proxy. Add --help to list their flags.

  reeve --version
    Show the version.

  reeve -h | --help
    Show all flags.

  reeve --config-file
    Path to the server configuration file. Note that if a configuration file is provided, other command line flags and environment variables will be ignored.
    In the file, durations are integers in nanoseconds (600000000000 for 10m).
";

/// All flags with their defaults, by section.
pub(super) fn flags() -> String {
    let mut out = String::new();
    for (section, flags) in SECTIONS.iter().filter(|(section, _)| !section.is_empty()) {
        let _ = writeln!(out, "\n{section}:");
        for flag in *flags {
            let _ = writeln!(
                out,
                "  --{} '{}'\n    {}",
                flag.name, flag.default, flag.help
            );
        }
    }
    out
}

/// The output of `--version`. Tools parse the first four lines, so these keep etcd's format, including the lines about Go.
pub(super) fn version() -> String {
    format!(
        "etcd Version: {ETCD_VERSION}\nGit SHA: {COMMIT}\nGo Version: none\nGo OS/Arch: {}/{}\nReeve Version: {REEVE_VERSION}\n",
        std::env::consts::OS,
        match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        },
    )
}
