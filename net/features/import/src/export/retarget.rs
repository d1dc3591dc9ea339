//! Rewrites a snapshot for an older etcd. A restore keeps the versions in the file, and etcd refuses a later upgrade if they are
//! newer than its own.

use super::{CHUNK_BYTES, tables};
use crate::snapshot_file::SnapshotFile;
use crate::version::Version;
use aws_lc_rs::digest::{Context, SHA256};
use reeve_bbolt::{FileWriter, Layout, schema};
use reeve_datadir::failure::Failure;
use std::io::Write;
use std::path::Path;

/// Writes Reeve's snapshot `file` to `output` for etcd `version`, without its members and alarms. `path` names the output in errors.
/// Returns the hash at the end of the new snapshot.
pub fn write_for_version(
    file: &SnapshotFile,
    version: Version,
    output: &mut dyn Write,
    path: &Path,
) -> Result<Vec<u8>, Failure> {
    let layout = run_pass(file, version, FileWriter::measuring(), &mut |_| Ok(()))?;
    let mut write = |bytes: &[u8]| {
        output
            .write_all(bytes)
            .map_err(reeve_datadir::files::at(path))
    };
    let mut digest = Context::new(&SHA256);
    run_pass(file, version, FileWriter::writing(layout), &mut |bytes| {
        digest.update(bytes);
        write(bytes)
    })?;
    let hash = digest.finish().as_ref().to_vec();
    write(&hash)?;
    Ok(hash)
}

fn run_pass(
    file: &SnapshotFile,
    version: Version,
    mut writer: FileWriter,
    output: &mut dyn FnMut(&[u8]) -> Result<(), Failure>,
) -> Result<Layout, Failure> {
    let failed = |error| Failure::at(&file.path, error);
    for bucket in super::contents::BUCKETS {
        writer.bucket(bucket).map_err(failed)?;
        let mut put = |key: &[u8], value: &[u8]| {
            writer.put(key, value).map_err(failed)?;
            if writer.ready() >= CHUNK_BYTES {
                output(&writer.take())?;
            }
            Ok(())
        };
        match bucket {
            // etcd 3.4 does not remove the members when it restores a snapshot.
            schema::ALARM | schema::MEMBERS | schema::MEMBERS_REMOVED => {}
            schema::CLUSTER => {
                let rows = tables::cluster(version);
                rows.iter().try_for_each(|(key, value)| put(key, value))?;
            }
            schema::META => file.each(bucket, |key, value| match key {
                schema::STORAGE_VERSION if version < Version::WITH_STORAGE_VERSION => Ok(()),
                schema::STORAGE_VERSION => put(key, version.to_string().as_bytes()),
                // etcd 3.4 never updates these, and 3.5 would read the outdated values.
                schema::CONF_STATE | schema::TERM if version == Version::OLDEST => Ok(()),
                _ => put(key, value),
            })?,
            _ => file.each(bucket, put)?,
        }
    }
    let layout = writer.finish().map_err(failed)?;
    output(&writer.take())?;
    Ok(layout)
}
