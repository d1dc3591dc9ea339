//! Moves the files of releases up to 5540004e to `member/snap` and `member/wal`, and keeps those releases from misreading the result.
//!
//! ```text
//!                       Old layout                  Converted, during a rolling upgrade   Converted, or new
//! member/snap/db        symlink to ../reeve.pages   the page file                         the page file
//! member/wal/           one text file               the WAL                               the WAL
//! member/reeve.pages    the page file               hard link to snap/db
//! member/reeve-wal      the WAL                     symlink to wal                        a text file (the guard)
//! ```
//!
//! The symlink and the text file of the old layout are its *markers*. The links of the middle column are the *downgrade links*:
//! with them, 5540004e runs on the directory, and restores its symlink. Without them it finds the guard where it expects a
//! directory, and exits. With `--wal-dir` it needs no guard, because it finds the WAL.
//!
//! The releases before 5540004e have no markers and refuse a directory that has them. Such a directory is converted only on request.
//!
//! [`Layout::pages`] and [`Layout::reeve_wal`] find the data after every step, so a member can run even if a step fails.

use crate::failure::Failure;
use crate::names::{
    CONVERT, FENCE, FIRST_ETCD_SEGMENT, IMPORTED, LOG, Layout, NEVER_MARKED, PAGES_LINK,
    RETIRED_LOG, WAL, WAL_MARKER, holds_records, is_reeve_segment,
};
use crate::plan::Plan;
use crate::plan::Step::{
    CreateDirectory, HardLink, LinkOrCopy, Remove, RemoveEmptyDirectory, RenameTo, Symlink, Write,
};
use crate::refusal::{Reason, Refusal};
use crate::state::{Content, State};
use std::path::Path;

const GUARD: &[u8] = b"The WAL is in ./wal. This file keeps earlier Reeve releases, which would find no data, from starting here.\n";

impl State {
    /// Whether the operator has put the old WAL directory on another disk, where it must stay.
    fn is_old_wal_elsewhere(&self) -> bool {
        self.old_wal.link.is_some() || !self.old_wal.is_with_member
    }

    /// Whether the directory has the old layout and no `snap/db`, as the releases before 5540004e leave it.
    #[must_use]
    pub fn lacks_markers(&self) -> bool {
        self.has_old_pages() && !self.database.exists
    }

    /// Refuses if `member/snap` or `member/wal` was deleted, replaced or copied as if it held the data, while the data is in the old
    /// layout.
    pub(crate) fn check_markers(&self) -> Result<(), Refusal> {
        if self.member.has(CONVERT) {
            return Ok(());
        }
        let had_markers = self.snap.exists || self.wal.exists || self.member.has(IMPORTED);
        if self.lacks_markers() && (had_markers || self.has_wal_link()) {
            return Err(self.deleted_marker("snap/db"));
        }
        if self.wal_dir.is_some() || self.wal.error.is_some() {
            return Ok(());
        }
        let has_segment = self.wal.names().any(|name| name.ends_with(".wal"));
        let (has_old_wal, has_data) = (self.has_old_wal(), self.reeve_wal().has_reeve_wal());
        // A finished import has the fence, and gets its markers when the member first starts.
        let had_segment = self.database.exists && self.content != Content::Fence;
        let is_unlinked = !self.old_pages.exists && has_old_wal && self.is_old_wal_elsewhere();
        let reason = if self.old_pages.exists && had_segment && !has_segment {
            return Err(self.deleted_marker("wal/*.wal"));
        } else if !has_segment && is_unlinked && has_data {
            Reason::DeletedWalLink(self.member.join(CONVERT))
        } else if has_old_wal && self.wal.has_reeve_wal() {
            Reason::TwoWals
        } else if has_segment && !has_data {
            Reason::OnlyMarkers
        } else {
            return Ok(());
        };
        Err(self.member.refuse(reason))
    }

    /// The refusal of a directory from which the marker `name` was deleted.
    #[must_use]
    pub fn deleted_marker(&self, name: &'static str) -> Refusal {
        let request = (self.reeve_wal().has_reeve_wal()).then(|| self.member.join(CONVERT));
        self.member.refuse(Reason::DeletedMarker { name, request })
    }

    /// Whether a file in `member/wal` is only a copy, made by an unfinished conversion.
    fn is_copied_segment(&self, name: &str) -> bool {
        self.has_old_wal() && is_reeve_segment(name)
    }

    /// Creates the missing markers. Without the page file, the link would dangle, and etcd would create a new database through it.
    pub(crate) fn write_markers(&self) -> Plan {
        let link = Symlink(PAGES_LINK.into(), Some(FENCE));
        let link = Plan::of(&self.snap, CreateDirectory).and(&self.database, link);
        let is_real = |name: &str| name.ends_with(".wal") && !self.is_copied_segment(name);
        let segment = Plan::of(&self.wal, CreateDirectory)
            .and(self.wal.join(FIRST_ETCD_SEGMENT), Write(WAL_MARKER.into()))
            .only_if(self.old_pages.exists && !self.wal.names().any(is_real));
        link.only_if(self.lacks_markers()).then(segment)
    }

    /// Runs `steps` while the request shows that missing markers were not deleted. Afterwards it would hide their deletion.
    fn under_request(&self, steps: Plan) -> Plan {
        Plan::of(self.member.join(CONVERT), Write(Vec::new()))
            .then(steps)
            .and(self.member.join(NEVER_MARKED), Remove)
            .and(self.member.join(CONVERT), Remove)
    }

    /// Makes the next [`Layout::convert`] convert a directory without markers. Until then, markers keep etcd out.
    pub fn request_conversion(&self) -> Plan {
        self.under_request(self.write_markers())
    }

    fn convert_wal(&self) -> Plan {
        let (old, wal, retired) = (&self.old_wal, &self.wal, self.member.join(RETIRED_LOG));
        // The marker, or the temporary file from which it was written.
        let marker = FIRST_ETCD_SEGMENT.trim_end_matches("wal");
        let is_stale = |name: &str| name.starts_with(marker) || self.is_copied_segment(name);
        let mut plan = wal.remove_files(is_stale);
        if self.has_old_wal() && self.is_old_wal_elsewhere() {
            let emptied = Plan::of(wal, RemoveEmptyDirectory).only_if(wal.exists);
            return plan.then(emptied).and(wal, Symlink(LOG.into(), None));
        }
        if self.has_old_wal() {
            plan = plan.and(wal, CreateDirectory);
            for name in old.files(holds_records) {
                plan = plan.and(wal.join(&name), LinkOrCopy(old.join(&name)));
            }
            plan = (plan.and(&retired, Remove)).and(old, RenameTo(retired.clone()));
        }
        // Without symbolic links there is no downgrade.
        let link = Plan::of(old, Symlink(WAL.into(), Some(GUARD)));
        let is_retired = self.has_old_wal() || (self.member.has(RETIRED_LOG) && !old.exists);
        plan.then(link.only_if(is_retired)).and(retired, Remove)
    }

    fn conversion(&self) -> Result<Plan, Refusal> {
        // The WAL may refer to such a file by name. Recovery installs or removes it.
        let is_snapshot = |name: &str| name.starts_with("reeve.pages.snapshot-");
        if self.has_old_pages() && self.member.names().any(is_snapshot) {
            return Err(self.member.refuse(Reason::SnapshotTransfer));
        }
        // No earlier release has run on a finished import.
        let unlink = Plan::of(&self.old_pages, Remove).only_if(self.content == Content::Fence);
        let pages = Plan::of(&self.snap, CreateDirectory)
            .and(&self.database, LinkOrCopy(self.old_pages.resolved()))
            .then(unlink)
            .only_if(self.has_old_pages());
        Ok(self.under_request(self.convert_wal().then(pages)))
    }

    /// Frees the space of any copies, and restores the markers so that their deletion is detected.
    fn undo_conversion(&self) -> Plan {
        let copies = self.wal.remove_files(|name| self.is_copied_segment(name));
        let markers = self.write_markers().and(self.member.join(CONVERT), Remove);
        copies.then(markers.only_if(self.old_pages.exists))
    }

    /// Writes the guard, unless earlier releases look for the WAL elsewhere.
    pub(crate) fn guard(&self) -> Plan {
        Plan::of(&self.old_wal, Write(GUARD.into())).only_if(self.wal_dir.is_none())
    }

    pub(crate) fn has_wal_link(&self) -> bool {
        self.old_wal.link.as_deref() == Some(Path::new(WAL))
    }

    fn has_page_link(&self) -> bool {
        self.old_pages.exists && self.content == Content::PageFile
    }

    /// Whether the directory has any downgrade links.
    #[must_use]
    pub fn has_downgrade_links(&self) -> bool {
        self.has_page_link() || self.has_wal_link()
    }

    /// Replaces the downgrade links with the guard.
    pub fn remove_downgrade_links(&self) -> Plan {
        let guard = Plan::of(&self.old_wal, Write(GUARD.into())).only_if(self.has_wal_link());
        (Plan::of(&self.old_pages, Remove).only_if(self.has_page_link())).then(guard)
    }
}

impl Layout {
    /// Converts the directory if it has the old layout, and writes the guard. Resumes an interrupted conversion. Returns whether
    /// there was anything to convert. The caller holds the lock on `member`, and [`State::start`] has accepted the directory.
    pub fn convert(&self) -> Result<bool, Failure> {
        let mut state = self.inspect();
        let is_old = (state.has_old_pages() || state.has_old_wal()) && !state.lacks_markers();
        let is_due = is_old || state.member.has(CONVERT);
        if is_due {
            let run = || state.conversion()?.run();
            // The member will run on the old files. If this fails too, the request remains and the next start tries again.
            run().inspect_err(|_| drop(self.inspect().undo_conversion().run()))?;
            // A copy of the page file would be out of date after the first checkpoint.
            self.refresh_downgrade_links()?;
            state = self.inspect();
        }
        state.guard().only_if(!state.old_wal.exists).run()?;
        Ok(is_due)
    }

    /// Updates the hard link after a snapshot or a defragmentation has replaced the page file, which also frees the old file.
    pub fn refresh_downgrade_links(&self) -> Result<(), Failure> {
        let state = self.inspect();
        let temporary = self.member.join("reeve.link");
        let relink = Plan::of(&temporary, Remove)
            .and(&temporary, HardLink(self.database()))
            .and(&temporary, RenameTo(state.old_pages.path.clone()))
            .only_if(state.has_page_link() && !state.old_pages.is_same(&state.database));
        (relink.run()).or_else(|_| state.remove_downgrade_links().run())
    }
}
