//! Writes a store as an etcd database.

mod contents;
mod retarget;
mod tables;

pub use contents::{Contents, Halt};
pub use retarget::write_for_version;

use crate::member_files::disk;
use crate::new_store::NewStore;
use crate::version::Version;
use reeve_bbolt::{FileWriter, Layout};
use reeve_datadir::failure::Failure;
use reeve_datadir::files::{self, at};
use reeve_engine::mvcc::{Budget, State};
use std::io::{self, Write};
use std::path::Path;

/// The size of one write.
const CHUNK_BYTES: usize = 1 << 20;

/// Writes the last checkpoint of a page file as an etcd database, and returns its revision.
pub fn page_file_to_database(pages: &Path, database: &Path) -> Result<i64, Failure> {
    let mut disk = disk()?;
    let mut store = NewStore::open(&mut disk, pages)?;
    write_database(&mut store, database, Version::NEWEST)?;
    let revision = store.read(State::load)?.revision;
    store.close()?;
    Ok(revision)
}

/// Writes a store as a database file for etcd `version`, and fsyncs it.
pub(crate) fn write_database(
    store: &mut NewStore<'_>,
    path: &Path,
    version: Version,
) -> Result<(), Failure> {
    let measuring_pass = (Contents::new(false, version), FileWriter::measuring());
    let layout = run_pass(store, measuring_pass, &mut io::sink(), path)?;
    let mut file = files::create(path)?;
    let writing_pass = (Contents::new(true, version), FileWriter::writing(layout));
    run_pass(store, writing_pass, &mut file, path)?;
    file.sync_all().map_err(at(path))?;
    files::sync_parent(path)
}

fn run_pass(
    store: &mut NewStore<'_>,
    (mut contents, mut writer): (Contents, FileWriter),
    output: &mut dyn Write,
    path: &Path,
) -> Result<Layout, Failure> {
    loop {
        let step = store.read(|store| {
            match contents.step(store, &mut writer, &mut Budget::unlimited(), CHUNK_BYTES) {
                Ok(is_done) => Ok(Ok(is_done)),
                Err(Halt::Write(error)) => Ok(Err(error)),
                Err(Halt::Read(stop)) => Err(stop),
            }
        })?;
        let finished = step.and_then(|is_done| is_done.then(|| writer.finish()).transpose());
        let finished = finished.map_err(|error| Failure::at(path, error))?;
        output.write_all(&writer.take()).map_err(at(path))?;
        if let Some(layout) = finished {
            return Ok(layout);
        }
    }
}
