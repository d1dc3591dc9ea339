//! Simulated fsync, partial failures, and reclamation of unreachable files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::super::contents::{Change, Contents, NameChange, Node, SECTOR_BYTES};
use super::super::crash::{CrashOutcome, CrashRng, Unflushed};
use super::{OpenFile, State, describe};
use reeve_engine::disk::{DiskError, Operation};

impl State {
    /// Fails an operation. A random part of its change, possibly all or none, becomes visible. After a failed fsync, no later fsync
    /// makes the affected data durable. Changes to names and lengths stay in the file system's journal for the next fsync.
    pub(super) fn fail(
        &mut self,
        number: u64,
        operation: &Operation,
        target: Option<&OpenFile>,
        errno: i32,
    ) -> DiskError {
        let (action, path) = describe(operation);
        let path = target.map_or(path, |open| open.path.as_path());
        let error = DiskError::from_errno(action, path, errno);
        self.apply_partially(number, operation, target);
        let flushes = matches!(
            operation,
            Operation::Sync { .. } | Operation::WriteDurable { .. }
        );
        for unit in &mut self.unflushed {
            let Change::Write { inode, .. } = &unit.change else {
                continue;
            };
            let was_covered =
                unit.completed.is_some() && Some(*inode) == target.map(|open| open.inode);
            unit.orphaned |= unit.number == number || flushes && was_covered;
        }
        error
    }

    /// Makes a random part of a failed change visible.
    fn apply_partially(&mut self, number: u64, operation: &Operation, target: Option<&OpenFile>) {
        let is_this_change = |unit: &Unflushed| unit.number == number;
        let Some(at) = self.unflushed.iter().position(is_this_change) else {
            return;
        };
        let outcome = CrashRng::new(number).outcome(self.unflushed[at].at_risk());
        if let (
            CrashOutcome::Torn(kept),
            Change::Write {
                inode,
                offset,
                bytes,
            },
        ) = (&outcome, &self.unflushed[at].change)
        {
            // Lost sectors keep their old contents.
            let mut result = bytes.to_vec();
            let mut before = vec![0; bytes.len()];
            if let Some(image) = self.visible.images.get(inode) {
                image.read(*offset, &mut before);
            }
            let sectors = result
                .chunks_mut(SECTOR_BYTES)
                .zip(before.chunks(SECTOR_BYTES));
            for ((sector, before), kept) in sectors.zip(kept) {
                if !kept {
                    sector.copy_from_slice(before);
                }
            }
            let (inode, offset) = (*inode, *offset);
            self.unflushed[at].change = Change::Write {
                inode,
                offset,
                bytes: result.into(),
            };
        }
        if outcome == CrashOutcome::Lost || self.complete_change(number, operation, target).is_err()
        {
            self.drop_change(number);
        }
    }

    /// Simulates fsync: makes durable the file's changes that completed before operation `number` was submitted, and that
    /// operation's own write.
    pub(super) fn flush(&mut self, inode: u64, number: u64) {
        let durable = &mut self.durable;
        let mut written: Vec<Change> = Vec::new();
        self.unflushed.retain(|unit| {
            let before = unit.completed.is_some_and(|completed| completed <= number);
            let covered = before || unit.number == number;
            let flushed = covered && !unit.orphaned && unit.change.inode() == Some(inode);
            if flushed {
                durable.apply(&unit.change);
                written.push(unit.change.clone());
            }
            !flushed
        });
        // Data from a failed fsync must not reappear over data that was made durable since.
        for unit in &mut self.unflushed {
            if unit.orphaned && unit.change.inode() == Some(inode) {
                written
                    .iter()
                    .for_each(|newer| unit.change.overwrite(newer));
            }
        }
    }

    /// Simulates a directory fsync, which also covers earlier namespace changes that the directory's changes depend on.
    pub(super) fn sync_directory_entries(&mut self, directory: &Path, number: u64) {
        let mut needed: BTreeSet<PathBuf> = BTreeSet::new();
        let mut selected = BTreeSet::new();
        for unit in self.unflushed.iter().rev() {
            let Change::Name(change) = &unit.change else {
                continue;
            };
            let covered = unit.completed.is_some_and(|completed| completed <= number);
            let target_path = match change {
                NameChange::Create { path, .. } | NameChange::CreateDirectory { path } => path,
                NameChange::Rename { to, .. } => to,
                NameChange::Remove { path } => path,
            };
            if covered && (change.is_in(directory) || needed.contains(target_path)) {
                selected.insert(unit.number);
                if let NameChange::Rename { from, .. } = change {
                    needed.insert(from.clone());
                }
            }
        }
        let durable = &mut self.durable;
        self.unflushed.retain(|unit| {
            let flushed = selected.contains(&unit.number);
            if flushed {
                durable.apply(&unit.change);
            }
            !flushed
        });
    }

    /// Frees files that no name, process or unsynced change refers to.
    pub(super) fn forget_unreachable(&mut self) {
        let named = |contents: &Contents| -> BTreeSet<u64> {
            let inode = |node: &Node| match node {
                Node::File(inode) => Some(*inode),
                Node::Directory => None,
            };
            contents.names.values().filter_map(inode).collect()
        };
        let mut used = named(&self.visible);
        let live = self.processes.iter().filter(|process| process.alive);
        used.extend(
            live.flat_map(|process| process.files.values())
                .map(|open| open.inode),
        );
        used.extend(
            self.pending
                .values()
                .filter_map(|op| op.target.as_ref())
                .map(|open| open.inode),
        );
        self.mappings.retain(|(inode, contents)| {
            let Some(contents) = contents.upgrade() else {
                return false;
            };
            if !used.contains(inode)
                && let Some(image) = self.visible.images.get(inode)
            {
                contents.get_or_init(|| image.clone());
            }
            true
        });
        self.visible.images.retain(|inode, _| used.contains(inode));
        used.extend(named(&self.durable));
        used.extend(self.unflushed.iter().filter_map(|unit| match &unit.change {
            Change::Name(NameChange::Create { inode, .. }) => Some(*inode),
            change => change.inode(),
        }));
        self.durable.images.retain(|inode, _| used.contains(inode));
    }
}
