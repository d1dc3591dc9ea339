//! The name under which the program runs.

use std::path::Path;

/// Whether the program stands in for etcdctl, also under a name such as `etcdctl3`. etcd's commands then ignore the terminal,
/// because scripts get one from `docker exec -t` and `ssh -tt`.
pub(crate) fn is_etcdctl() -> bool {
    let program = std::env::args_os().next().unwrap_or_default();
    let name = Path::new(&program).file_name().unwrap_or_default();
    name.as_encoded_bytes().starts_with(b"etcdctl")
}
