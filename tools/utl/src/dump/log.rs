//! Dumps the records of the WAL.

use super::command;
use super::line::{Line, Lines};
use crate::member_files::lock;
use crate::options::MemberDirectory;
use reeve_datadir::failure::Failure;
use reeve_datadir::layout::Layout;
use reeve_datadir::names::WAL_LOCK;
use reeve_engine::disk::BLOCK_BYTES;
use reeve_engine::mvcc::Field;
use reeve_engine::wal::{Entry, Finding, Inspected, Record, SegmentInspector};
use std::fs::File;
use std::io::{BufReader, ErrorKind, Read as _};
use std::path::{Path, PathBuf};

/// The entry kind of commands.
const COMMAND: u8 = 0;

pub(super) fn dump(files: &MemberDirectory, from: u64, lines: &mut Lines) -> Result<(), Failure> {
    let directory = Layout::new(&files.data_dir, files.wal_dir.as_deref()).reeve_wal();
    let segments = segments(&directory)?;
    let in_use = "a running server is using this directory: stop it first";
    let _lock = lock(&directory, WAL_LOCK, in_use)?;
    for path in segments {
        segment(&path, from, lines)?;
    }
    Ok(())
}

/// The WAL's segment files, in order.
fn segments(directory: &Path) -> Result<Vec<PathBuf>, Failure> {
    let with_path = |error: std::io::Error| Failure::at(directory, error);
    let mut segments = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(with_path)? {
        let path = entry.map_err(with_path)?.path();
        if path.extension().is_some_and(|extension| extension == "wal") {
            segments.push(path);
        }
    }
    segments.sort();
    if segments.is_empty() {
        return Err(Failure::at(directory, "no WAL segments found"));
    }
    Ok(segments)
}

/// Dumps one segment. Corrupt blocks are reported and skipped.
fn segment(path: &Path, from: u64, lines: &mut Lines) -> Result<(), Failure> {
    let file = File::open(path).map_err(|error| Failure::at(path, error))?;
    let mut file = BufReader::with_capacity(1 << 20, file);
    let mut block = vec![0; BLOCK_BYTES];
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let mut inspector: Option<SegmentInspector> = None;
    while !lines.is_closed {
        match file.read_exact(&mut block) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => break,
            Err(error) => {
                let corruption_line = Line::new("damage").text("segment", &name);
                lines.write(&corruption_line.text("what", error));
                break;
            }
        }
        let Some(inspector) = &mut inspector else {
            match SegmentInspector::new(&block) {
                Ok(started) => {
                    let identity = started.identity();
                    let id = |id: u64| Field::Id(id.cast_signed());
                    let line = Line::new("segment").text("segment", &name);
                    let line = line.with("cluster", id(identity.cluster_id));
                    lines.write(&line.with("member", id(identity.member_id)));
                    inspector = Some(started);
                }
                Err(what) => {
                    // Without the segment header, the remaining blocks cannot be interpreted.
                    let corruption_line = Line::new("damage").text("segment", &name);
                    lines.write(&corruption_line.text("what", what));
                    break;
                }
            }
            continue;
        };
        for found in inspector.push(&block) {
            if let Some(line) = line(found, from) {
                lines.write(&line);
            }
        }
    }
    Ok(())
}

/// The line for one finding; `None` for entries before `from`.
fn line(found: Inspected, from: u64) -> Option<Line> {
    let Inspected {
        offset,
        group,
        finding,
    } = found;
    let line_with_offset = |kind| {
        Line::new(kind)
            .number("offset", offset)
            .number("group", group)
    };
    Some(match finding {
        Finding::Record(Record::Entry(Entry {
            index,
            term,
            kind,
            data,
        })) => {
            if index < from {
                return None;
            }
            let line = line_with_offset("entry")
                .number("index", index)
                .number("term", term);
            match kind {
                COMMAND => command::describe(line, &data),
                kind => line.number("entry_kind", kind).number("bytes", data.len()),
            }
        }
        Finding::Record(Record::HardState(state)) => line_with_offset("hard_state")
            .number("term", state.term)
            .with("vote", Field::Id(state.vote.cast_signed()))
            .number("commit", state.commit),
        Finding::Record(Record::Configuration(bytes)) => {
            line_with_offset("configuration").number("bytes", bytes.len())
        }
        Finding::Record(Record::SnapshotPoint(point)) => line_with_offset("snapshot_point")
            .number("index", point.index)
            .number("term", point.term),
        Finding::Head {
            hard_state,
            last,
            snapshot,
            ..
        } => line_with_offset("head")
            .number("term", hard_state.term)
            .number("commit", hard_state.commit)
            .number("last_index", last.0)
            .number("snapshot_index", snapshot.index),
        Finding::Seal { last_group } => line_with_offset("seal").number("last_group", last_group),
        Finding::Copy { offset } => line_with_offset("copy").number("of_offset", offset),
        Finding::Damaged { what } => line_with_offset("damage").text("what", what),
    })
}
