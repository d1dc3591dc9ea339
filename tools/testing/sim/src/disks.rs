//! Disk faults (slow, full, failing and corrupting disks) and the handling of the affected members.

use super::faults::Fault;
use super::member::CORRUPT_PAGE;
use super::options::{MILLISECOND, SECOND};
use super::world::{Event, World};
use super::{Finding, SimResult, finding};
use reeve_raft::MemberId;
use std::path::{Path, PathBuf};

impl World {
    /// Injects a disk fault into a member.
    pub(crate) fn inject_disk_fault(&mut self, id: MemberId, fault: Fault) {
        let Some(member) = self.members.get(&id) else {
            return;
        };
        let disk_faults = std::rc::Rc::clone(&member.disk_faults);
        let length = self.random.between(200 * MILLISECOND, 6 * SECOND);
        match fault {
            Fault::SlowDisk => {
                self.summary.count("slow disks");
                disk_faults.slowdown.set(self.random.pick(&[5, 30, 100]));
                self.schedule(length, Event::RepairDisk(id, fault));
            }
            Fault::FullDisk => {
                self.summary.count("full disks");
                let free_bytes = self.random.pick(&[0, 4096, 64 << 10]);
                member
                    .device
                    .set_capacity(member.device.used() + free_bytes);
                disk_faults.full_until.set(u64::MAX);
                self.schedule(length, Event::RepairDisk(id, fault));
            }
            Fault::FailingDisk => {
                self.summary.count("failing disks");
                let operations = self.random.between(1, 30);
                disk_faults.error_countdown.set(operations);
            }
            _ => self.corrupt_disk(id),
        }
    }

    pub(crate) fn repair_disk(&mut self, id: MemberId, fault: Fault) {
        let Some(member) = self.members.get(&id) else {
            return;
        };
        match fault {
            Fault::SlowDisk => member.disk_faults.slowdown.set(1),
            _ => {
                member.device.set_capacity(u64::MAX);
                member.disk_faults.clear_disk_full(self.now);
            }
        }
    }

    /// Flips bits on a member's disk, or makes the disk lose a write. Only one member is affected at a time, because a cluster
    /// cannot survive more.
    fn corrupt_disk(&mut self, id: MemberId) {
        let now = self.configuration();
        let is_bad = |id: &MemberId| {
            let member = &self.members[id];
            let disk_faults = &member.disk_faults;
            member.is_gone()
                || disk_faults.is_corrupt.get()
                || disk_faults.lost_write_countdown.get() > 0
        };
        // Corrupt a disk only if all members have applied the latest membership; otherwise the quorum may not survive.
        let is_settled = |id: &MemberId| {
            let running = self.members[id].running.as_ref();
            running.is_some_and(|running| *running.node.members() == now)
        };
        let is_healthy = |id: MemberId| is_settled(&id) && !is_bad(&id);
        if !now.members().all(is_healthy) || now.voters().len() < 3 || !now.contains(id) {
            return;
        }
        let member = &self.members[&id];
        if self.random.chance(300) {
            let writes = self.random.between(1, 10);
            member.disk_faults.lost_write_countdown.set(writes);
            self.summary.count("disks that lose writes");
            return;
        }
        let Some(path) = self.file_to_corrupt(id) else {
            return;
        };
        let member = &self.members[&id];
        let Some(bytes) = member.device.read_file(&path) else {
            return;
        };
        self.summary.count("corrupt disks");
        member.disk_faults.is_corrupt.set(true);
        let written: Vec<usize> = bytes
            .chunks(512)
            .enumerate()
            .filter(|(_, sector)| sector.iter().any(|byte| *byte != 0))
            .map(|(number, _)| number)
            .collect();
        if written.is_empty() {
            return;
        }
        for _ in 0..self.random.pick(&[1, 10, 200]) {
            let sector = self.random.pick(&written) as u64;
            let bit = sector * 4096 + self.random.between(0, 4095);
            member.device.flip_bit(&path, bit);
        }
    }

    /// Chooses the page file or an old WAL segment. Corruption at the end of the WAL is indistinguishable from a torn tail.
    fn file_to_corrupt(&mut self, id: MemberId) -> Option<PathBuf> {
        let files = self.members[&id].device.files();
        let is_segment = |path: &&PathBuf| {
            path.starts_with("/wal") && path.extension().is_some_and(|extension| extension == "wal")
        };
        let mut segments: Vec<&PathBuf> = files.iter().filter(is_segment).collect();
        segments.sort();
        let old = segments.len().saturating_sub(3);
        if old > 0 && self.random.chance(300) {
            return Some(segments[self.random.between(0, old as u64 - 1) as usize].clone());
        }
        let pages = Path::new("/pages");
        files.iter().any(|path| path == pages).then(|| pages.into())
    }

    /// Handles a member that stopped by itself or failed to start. That is acceptable only after a disk fault. A full disk may
    /// prevent a start, but must not stop a running member.
    pub(crate) fn stopped(&mut self, id: MemberId, reason: &str) -> SimResult {
        let (is_corrupt, is_full, has_failed) = {
            let disk_faults = &self.members[&id].disk_faults;
            (
                disk_faults.is_corrupt.get(),
                disk_faults.is_full(self.now),
                disk_faults.has_failed.get(),
            )
        };
        if has_failed || (is_full && self.members[&id].running.is_none()) {
            self.summary.count(if has_failed {
                "members stopped by a failed write"
            } else {
                "members stopped by a full disk"
            });
            if self.members[&id].running.is_some() {
                self.crash(id);
            } else if let Some(member) = self.members.get_mut(&id) {
                // The member failed during startup.
                member.mark_stopped();
                self.schedule(SECOND, Event::Restart(id));
            }
            return Ok(());
        }
        if is_corrupt {
            self.retire_corrupt_member(id);
            return Ok(());
        }
        Err(finding!("member {id} stopped unexpectedly: {reason}"))
    }

    /// Permanently stops a member whose disk is corrupt.
    fn retire_corrupt_member(&mut self, id: MemberId) {
        self.summary.count("members lost with their disks");
        let now = self.now;
        if let Some(member) = self.members.get_mut(&id) {
            if member.running.is_some() {
                member.kill(now);
            }
            member.is_lost = true;
        }
        self.disconnect(id);
        // An operator replaces the member after a delay.
        let delay = self.random.between(100 * MILLISECOND, 2 * SECOND);
        self.schedule(delay, Event::Replace);
    }

    /// Replaces a member whose disk is corrupt.
    pub(crate) fn replace(&mut self) -> SimResult {
        if self.faults_stopped {
            return Ok(());
        }
        self.change_members()?;
        let is_lost = |id: MemberId| self.members[&id].is_gone();
        if self.configuration().members().any(is_lost) {
            self.schedule(SECOND, Event::Replace);
        }
        Ok(())
    }

    /// Passes on the result of a read. If the read hit injected corruption, stops the member and returns `None`.
    pub(crate) fn unless_corrupt<T>(
        &mut self,
        id: MemberId,
        outcome: SimResult<T>,
    ) -> SimResult<Option<T>> {
        match outcome {
            Ok(value) => Ok(Some(value)),
            Err(Finding(text))
                if text.starts_with(CORRUPT_PAGE)
                    && self.members[&id].disk_faults.is_corrupt.get() =>
            {
                self.stopped(id, &text)?;
                Ok(None)
            }
            Err(finding) => Err(finding),
        }
    }
}
