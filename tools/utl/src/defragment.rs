//! `defrag`: rewrites the trees into a new, dense page file, which replaces the old one.

use crate::member_files::{MemberFiles, disk, sizes, source, state};
use reeve_datadir::failure::Failure;
use reeve_datadir::layout::Layout;
use reeve_engine::disk::{Disk as _, FileDisk};
use reeve_engine::members::MemberTable;
use reeve_engine::pages::{PageAccessError, PageSource};
use reeve_engine::snapshot::{BuildStatus, BuilderOptions, SnapshotBuilder, SnapshotReader};
use std::io;
use std::path::Path;

/// The size of each chunk that is read from the old store.
const CHUNK_BYTES: usize = 1 << 20;

pub(crate) fn defragment(data_dir: &Path, wal_dir: Option<&Path>) -> Result<String, Failure> {
    let files = MemberFiles::lock(data_dir, wal_dir)?;
    let path = files.pages.with_extension("defrag");
    let unfinished = crate::interruption::RemovedOnSignal::install()?;
    unfinished.uninterrupted(|paths| paths.push(path.clone()));
    let outcome = rewrite(&files, &path);
    if outcome.is_err() {
        // Remove the partial file, if any: the disk may be full, and no server would clean it up.
        let _ = std::fs::remove_file(&path);
    }
    let summary = outcome?;
    Layout::new(data_dir, wal_dir).refresh_downgrade_links()?;
    Ok(summary)
}

fn rewrite(files: &MemberFiles, path: &Path) -> Result<String, Failure> {
    let mut disk = disk()?;
    let log = files.open_log(&mut disk)?;
    let opened = files.open_pages(&mut disk, &log.wal)?;
    log.wal.close(&mut disk);
    let before = opened.store.file_bytes();
    let state = state(&opened.store, &files.pages)?;
    let members = opened
        .store
        .space()
        .with_pages(|| MemberTable::load(&opened.store));
    let members = members.map_err(|error| Failure::at(&files.pages, error))?;
    let agreed = members.version.map_or(0, |version| version.format);
    let format = opened.store.format_for_copy(agreed);
    let options = BuilderOptions {
        store: sizes(path),
        identity: opened.checkpoint.identity,
        dirty_bytes: 64 << 20,
        slice_bytes: 8 << 20,
        sync_bytes: 64 << 20,
        input_bytes: CHUNK_BYTES,
        format,
    };
    let mut builder = SnapshotBuilder::new(path.to_path_buf(), 0, options);
    let reader = opened.store.reader();
    let pin = reader.pin();
    let mut stream = SnapshotReader::new();
    loop {
        match step_builder(&mut builder, &mut disk, path)? {
            BuildStatus::Hungry => {}
            BuildStatus::Durable => break,
            _ => continue,
        }
        let mut chunk = Vec::new();
        let step = match reader.view_pinned(&pin) {
            Some(view) => stream.step(&view, CHUNK_BYTES, &mut chunk),
            None => {
                return Err(Failure::at(
                    &files.pages,
                    "the pinned revision is no longer readable",
                ));
            }
        };
        builder.feed(&chunk);
        match step {
            Ok(false) => {}
            Ok(true) => builder.finish(stream.summary(), (state.applied_index, state.applied_term)),
            Err(PageAccessError::NeedPages(faults)) => {
                let loaded = reader.space().load_pages(&faults);
                loaded.map_err(|corruption| Failure::at(&files.pages, corruption))?;
            }
            Err(stop) => return Err(Failure::at(&files.pages, stop)),
        }
    }
    let after = builder.store().map_or(before, |store| store.file_bytes());
    let directory = files.pages.parent().unwrap_or(Path::new("."));
    reeve_datadir::files::copy_owner(&files.pages, path);
    reeve_datadir::files::rename(path, &files.pages)?;
    Ok(format!(
        "finished defragmenting directory {}: {before} bytes before, {after} now\n",
        directory.display()
    ))
}

fn step_builder(
    builder: &mut SnapshotBuilder,
    disk: &mut FileDisk,
    path: &Path,
) -> Result<BuildStatus, Failure> {
    let mut open = |path: &Path| -> io::Result<Box<dyn PageSource>> {
        let source = source(path).map_err(|error| io::Error::other(error.to_string()))?;
        Ok(source)
    };
    let build_status = builder.step(disk, &mut open);
    let build_status = build_status.map_err(|error| Failure::at(path, error))?;
    if build_status == BuildStatus::Waiting {
        let mut completions = Vec::new();
        disk.wait(&mut completions);
        for completion in completions {
            builder.on_completion(completion);
        }
    }
    Ok(build_status)
}
