//! Finds the two server binaries. Reeve's packages install it as `etcd` too, so a name does not identify a server.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::error::{BenchError, BenchResult};

/// A server binary.
pub(crate) struct Binary {
    pub(crate) path: PathBuf,
    /// `etcd` or `Reeve`.
    pub(crate) product: &'static str,
    /// The product and its version.
    pub(crate) name: String,
}

impl Binary {
    /// The binary at `path`, or the first etcd on the `PATH`. Reeve's Debian package renames an installed etcd to `etcd.distrib`.
    pub(crate) fn etcd(path: Option<&Path>) -> BenchResult<Self> {
        let candidates = search_path()
            .flat_map(|directory| ["etcd", "etcd.distrib"].map(|name| directory.join(name)));
        let remedy = "download etcd from https://github.com/etcd-io/etcd/releases, unpack it, and pass the program as in --etcd ./etcd \
                      (Reeve's packages install Reeve under the name etcd)";
        Self::find("etcd", path, candidates, remedy)
    }

    /// The binary at `path`, or the `reeve` next to this program or on the `PATH`.
    pub(crate) fn reeve(path: Option<&Path>) -> BenchResult<Self> {
        let sibling = std::env::current_exe().map(|own| own.with_file_name("reeve"));
        let installed = search_path().map(|directory| directory.join("reeve"));
        let remedy = "pass the path of the reeve binary as --reeve";
        Self::find("Reeve", path, sibling.into_iter().chain(installed), remedy)
    }

    fn find(
        product: &str,
        path: Option<&Path>,
        candidates: impl Iterator<Item = PathBuf>,
        remedy: &str,
    ) -> BenchResult<Self> {
        let found = match path {
            Some(path) => match Self::identify(path) {
                Ok(binary) if binary.product == product => Ok(binary),
                Ok(other) => Err(format!(
                    "{} is {}, not {product}",
                    path.display(),
                    other.name
                )),
                Err(problem) => Err(problem),
            },
            None => candidates
                .filter_map(|path| Self::identify(&path).ok())
                .find(|binary| binary.product == product)
                .ok_or_else(|| format!("{product} was not found on the PATH")),
        };
        found.map_err(|problem| BenchError::Options(format!("{problem}; {remedy}")))
    }

    fn identify(path: &Path) -> Result<Self, String> {
        let output = server_command(path).arg("--version").output();
        let output = output.map_err(|error| format!("cannot run {}: {error}", path.display()))?;
        let text = String::from_utf8_lossy(&output.stdout);
        // Reeve prints both lines.
        let identified = ["Reeve", "etcd"].into_iter().find_map(|product| {
            let label = format!("{product} Version: ");
            let version = text.lines().find_map(|line| line.strip_prefix(&label))?;
            Some(Self {
                path: path.to_owned(),
                product,
                name: format!("{product} {}", reeve_client::escape_controls(version)),
            })
        });
        identified
            .ok_or_else(|| format!("{} --version names neither etcd nor Reeve", path.display()))
    }
}

/// A command without the servers' environment variables, which could point it at another cluster's WAL or change its durability.
pub(crate) fn server_command(path: &Path) -> Command {
    let mut command = Command::new(path);
    for (name, _) in std::env::vars_os() {
        let bytes = name.as_encoded_bytes();
        if bytes.starts_with(b"ETCD_") || bytes.starts_with(b"REEVE_") {
            command.env_remove(name);
        }
    }
    command.stdin(Stdio::null());
    command
}

fn search_path() -> impl Iterator<Item = PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    Vec::from_iter(std::env::split_paths(&path)).into_iter()
}
