//! Each operation as its caller runs it. Fixed contents take the place of the page file, the WAL and etcd's files.

use super::{BBOLT_FILE, ETCD_SNAPSHOT, PAGE_FILE, SEGMENTS};
use crate::failure::Failure;
use crate::layout::Kind;
use crate::names::{
    DATABASE, FIRST_ETCD_SEGMENT, IMPORT, Layout, PAGES, RECORD, RESTORING, ROLLBACK_DRAFT,
};
use crate::plan::{Plan, Step};
use crate::{NewDirectory, Start, files};
use std::path::Path;

pub(super) type Operation = fn(&Layout) -> Result<(), Failure>;

fn write(directory: &Path, contents: &[(&str, &[u8])]) -> Result<(), Failure> {
    let mut plan = Plan::of(directory, Step::CreateDirectory);
    for (name, content) in contents {
        plan = plan.and(directory.join(name), Step::Write(content.to_vec()));
    }
    plan.run()
}

fn create_wal(directory: &Path) -> Result<(), Failure> {
    write(directory, &SEGMENTS.map(|name| (name, name.as_bytes())))
}

pub(super) fn fence(layout: &Layout) -> Result<(), Failure> {
    if layout.kind() == Kind::Etcd {
        layout.inspect().whole_import()?.check()?;
        layout.inspect().undo_import().run()?;
        write(&layout.member.join(IMPORT), &[(PAGES, PAGE_FILE)])?;
        layout.inspect().fence_import(b"{}".to_vec()).run()?;
    }
    Ok(())
}

/// The start of a server, up to the point at which it opens its files.
pub(super) fn start(layout: &Layout) -> Result<(), Failure> {
    loop {
        match layout.inspect().start(true)? {
            Start::FinishRebuild(plan) => plan.run()?,
            Start::MoveWal => layout.inspect().move_restored_wal().unwrap().run()?,
            Start::Import => {
                fence(layout)?;
                layout.inspect().retire_etcd().run()?;
                create_wal(&layout.reeve_wal())?;
                layout.inspect().commit_import("3.5.0", true).run()?;
            }
            Start::Restart => return layout.convert().map(drop),
            Start::New(plan) => return plan.run(),
        }
    }
}

/// The two starts that convert a directory without markers.
pub(super) fn start_twice(layout: &Layout) -> Result<(), Failure> {
    start(layout)?;
    if layout.inspect().lacks_markers() {
        layout.inspect().request_conversion().run()?;
    }
    start(layout)
}

pub(super) fn roll_back(layout: &Layout) -> Result<(), Failure> {
    layout.inspect().roll_back()?.check()?;
    if layout.kind() == Kind::Reeve {
        let draft = layout.member.join(ROLLBACK_DRAFT);
        files::remove(&draft)?;
        write(
            &draft,
            &[
                (DATABASE, BBOLT_FILE),
                (ETCD_SNAPSHOT, b"etcd"),
                (FIRST_ETCD_SEGMENT, b"etcd"),
            ],
        )?;
    }
    layout.inspect().roll_back()?.run()
}

pub(super) fn restore(layout: &Layout) -> Result<(), Failure> {
    let new = NewDirectory::new(
        files::parent(&layout.member),
        layout.wal_dir.as_deref(),
        RESTORING,
    )?;
    new.remove()?;
    let fill = || {
        new.create()?;
        files::replace(&new.pages(), PAGE_FILE)?;
        new.create_wal(create_wal)?;
        new.commit()
    };
    fill().inspect_err(|_| drop(new.remove()))
}

pub(super) fn is_rebuilt(layout: &Layout) -> bool {
    std::fs::read(layout.member.join(RECORD)).is_ok_and(|record| record == b"new")
}

pub(super) fn rebuild(layout: &Layout) -> Result<(), Failure> {
    layout
        .inspect()
        .finish_rebuild()
        .unwrap_or_default()
        .run()?;
    if is_rebuilt(layout) {
        return Ok(());
    }
    let state = layout.inspect();
    let plan = state.begin_rebuild(b"plan".to_vec())?;
    state.commit_rebuild(Vec::new(), 0).0.check()?;
    plan.run()?;
    layout.inspect().commit_rebuild(b"new".to_vec(), 7).0.run()
}
