//! The versions of the Raft command encoding that this process reads and advertises. Members of adjacent releases can run in one
//! cluster, because no member writes a format that another has not advertised.

use reeve_engine::command::COMMAND_FORMAT;

/// The highest command format that this process can read.
pub(crate) fn command_format() -> u64 {
    if let Some(host) = crate::runtime::simulation::host() {
        return host.command_format();
    }
    simulated_release().unwrap_or(COMMAND_FORMAT)
}

/// In builds with debug assertions, `REEVE_COMMAND_FORMAT` lets tests simulate another release. Release builds ignore it.
fn simulated_release() -> Option<u64> {
    let text = cfg!(debug_assertions).then(|| std::env::var("REEVE_COMMAND_FORMAT"));
    text?.ok()?.parse().ok()
}
