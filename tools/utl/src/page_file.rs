//! Converts Reeve's `member/snap/db`, a page file, to a snapshot.
//!
//! Opening a page file or a WAL may write to it. These may be read-only or belong to a running member, so only copies are opened.

use crate::scratch::{ScratchFile, work_directory};
use crate::snapshot_file::SnapshotFile;
use reeve_cli::counted;
use reeve_datadir::failure::Failure;
use reeve_datadir::files::{self, at};
use reeve_datadir::layout::has_reeve_segments;
use reeve_datadir::names::WAL;
use reeve_import::export;
use reeve_import::wal_replay::{Replayed, replay_to_database};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

const WITHOUT_WAL: &str = "To restore without the WAL, copy the page file to an empty directory";

/// A page file as a snapshot, whose space is freed when it is closed.
pub(crate) struct Converted {
    pub(crate) file: SnapshotFile,
    /// The line of the restore's output about the WAL, or nothing.
    pub(crate) report: String,
    /// Says which writes may be missing.
    pub(crate) warning: Option<String>,
}

/// The temporary files of a conversion.
struct Conversion<'a> {
    pages: &'a Path,
    directory: &'a Path,
    copy: ScratchFile,
    database: ScratchFile,
}

impl<'a> Conversion<'a> {
    fn begin(pages: &'a Path, directory: &'a Path) -> Result<Self, Failure> {
        let mut source = File::open(pages).map_err(at(pages))?;
        let mut copy = ScratchFile::create(directory)?;
        io::copy(&mut source, &mut copy.file).map_err(|error| {
            let what = format!(
                "cannot make a temporary copy of {}: {error}",
                pages.display()
            );
            Failure::at(directory, what)
        })?;
        Ok(Conversion {
            pages,
            directory,
            copy,
            database: ScratchFile::create(directory)?,
        })
    }

    fn shown(&self, failure: Failure) -> Failure {
        let failure = self.copy.shown_as(self.pages, failure);
        self.database.shown_as(self.directory, failure)
    }

    /// Writes the database from the checkpoint alone, and returns its revision.
    fn export(&self) -> Result<i64, Failure> {
        let exported = export::page_file_to_database(self.copy.path(), self.database.path());
        exported.map_err(|failure| self.shown(failure))
    }

    fn finish(self) -> Result<SnapshotFile, Failure> {
        let mut file = SnapshotFile::open(self.database.path())?;
        file.path = self.pages.to_path_buf();
        Ok(file)
    }
}

/// Converts the last checkpoint. The temporary files are in `directory`.
pub(crate) fn convert(pages: &Path, directory: &Path) -> Result<SnapshotFile, Failure> {
    let conversion = Conversion::begin(pages, directory)?;
    conversion.export()?;
    conversion.finish()
}

/// Converts the last checkpoint and, for a file `snap/db`, the committed entries of the WAL next to `snap`. A signal must remove
/// `directory`.
pub(crate) fn convert_with_wal(pages: &Path, directory: &Path) -> Result<Converted, Failure> {
    // The WAL is copied last, so that it reaches the checkpoint of a running member.
    let conversion = Conversion::begin(pages, directory)?;
    let reason = match find_wal(pages)? {
        NearbyWal::None => "no WAL is next to it".to_owned(),
        NearbyWal::Other(wal) => format!(
            "{} is ignored, because only a file snap/db is continued, with the WAL next to snap",
            wal.display()
        ),
        NearbyWal::Own(wal) => {
            let copy = work_directory(directory)?;
            copy_segments(&wal, copy.path())?;
            let (pages, database) = (conversion.copy.path(), conversion.database.path());
            match replay_to_database(pages, copy.path(), database) {
                Ok(Ok(replayed)) => return Ok(continued(conversion.finish()?, &wal, replayed)),
                Ok(Err(unusable)) => format!("{} is ignored, because {unusable}", wal.display()),
                Err(Failure::At { path, what }) if path == copy.path() => {
                    return Err(Failure::at(&wal, format!("{what}. {WITHOUT_WAL}")));
                }
                Err(failure) => return Err(conversion.shown(failure)),
            }
        }
    };

    let revision = conversion.export()?;
    let warning = format!(
        "{} ends at its last checkpoint, revision {revision}, and {reason}. Unless the member was stopped cleanly, later writes \
         are missing",
        pages.display()
    );
    Ok(Converted {
        file: conversion.finish()?,
        report: String::new(),
        warning: Some(warning),
    })
}

fn continued(file: SnapshotFile, wal: &Path, replayed: Replayed) -> Converted {
    let wal = reeve_cli::escape_controls(&wal.display().to_string());
    let report = format!(
        "replayed {} from the WAL in {wal}: revision {} to {}\n",
        counted(replayed.entries, "committed record"),
        replayed.from_revision,
        replayed.revision,
    );
    let warning = (replayed.unconfirmed_entries > 0).then(|| {
        format!(
            "the WAL ends with {} that this member did not know to be committed. They are left out, although the cluster may \
             have acknowledged them: to keep them, start the member with --force-new-cluster instead",
            counted(replayed.unconfirmed_entries, "record"),
        )
    });
    Converted {
        file,
        report,
        warning,
    }
}

/// The WAL next to a page file's directory, or next to the file itself.
enum NearbyWal {
    None,
    /// Both are in the places that a member gives them.
    Own(PathBuf),
    /// The page file was set aside, as `db.bak` is. The WAL may hold the very writes that the restore is to drop.
    Other(PathBuf),
}

fn find_wal(pages: &Path) -> Result<NearbyWal, Failure> {
    let absolute = std::path::absolute(pages).map_err(at(pages))?;
    let wal_above = |levels| {
        let wal = absolute.ancestors().nth(levels)?.join(WAL);
        has_reeve_segments(&wal).then_some(wal)
    };

    Ok(match (wal_above(2), wal_above(1)) {
        (Some(wal), _) if absolute.ends_with("snap/db") => NearbyWal::Own(wal),
        (Some(wal), _) | (None, Some(wal)) => NearbyWal::Other(wal),
        (None, None) => NearbyWal::None,
    })
}

fn copy_segments(wal: &Path, to: &Path) -> Result<(), Failure> {
    let names = files::names(wal)?;
    for name in names
        .iter()
        .filter(|name| reeve_datadir::names::holds_records(name))
    {
        let path = wal.join(name);
        let failed = |error: io::Error| {
            let what = format!("cannot make a temporary copy: {error}. {WITHOUT_WAL}");
            Failure::at(&path, what)
        };
        let mut source = match File::open(&path) {
            // A running member has retired the segment.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            opened => opened.map_err(failed)?,
        };
        io::copy(&mut source, &mut files::create(&to.join(name))?).map_err(failed)?;
    }
    Ok(())
}
