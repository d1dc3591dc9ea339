//! The diagnostics archive for bug reports. It contains no keys, values, passwords or tokens.

use crate::output::Text;
use flate2::Compression;
use flate2::write::GzEncoder;
use reeve_cli::AtomicFile;
use reeve_doctor::{ClusterState, Member};
use std::io::{self, Write as _};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};
use tar::{Builder, Header};

/// Writes the archive atomically.
pub(super) fn write(
    path: &Path,
    cluster_state: &ClusterState,
    report: &Text,
    json: &str,
) -> Result<(), String> {
    crate::signals::remove_files_on_signal().map_err(|failure| failure.text)?;
    let mut file = AtomicFile::create(path)?;
    let written = archive(&mut file, cluster_state, report, json);
    written.map_err(|error| file.named(&error))?;
    file.finish()
}

fn archive(
    file: &mut AtomicFile,
    cluster_state: &ClusterState,
    report: &Text,
    json: &str,
) -> io::Result<()> {
    let mut archive = Builder::new(GzEncoder::new(file, Compression::default()));
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.map_or(0, |elapsed| elapsed.as_secs());
    let mut add = |name: &str, content: &[u8]| {
        let mut header = Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(now);
        archive.append_data(&mut header, format!("doctor/{name}"), content)
    };
    add("report.txt", &report.0)?;
    add("report.json", json.as_bytes())?;
    let client_version = format!("reevectl {}\n", env!("CARGO_PKG_VERSION"));
    add("version.txt", client_version.as_bytes())?;
    for Member {
        id, http_responses, ..
    } in &cluster_state.members
    {
        for (name, page) in http_responses {
            match page {
                Ok(page) => add(&format!("{id:x}/{name}"), page.as_bytes())?,
                Err(error) => add(&format!("{id:x}/{name}.error"), error.as_bytes())?,
            }
        }
    }
    archive.into_inner()?.finish()?.flush()
}
