//! Free TCP ports for servers.

/// Returns a free port on 127.0.0.1 that this process has not returned recently.
pub fn free() -> u16 {
    crate::launch::free_port().expect("no free port")
}
