//! Moves the files of releases up to 5540004e to `member/snap` and `member/wal`, and keeps those releases from misreading the result.
//!
//! ```text
//!                       Old layout                  Converted, during a rolling upgrade   Converted, or new
//! member/snap/db        symlink to ../reeve.pages   the page file                         the page file
//! member/wal/           one text file               the WAL                               the WAL
//! member/reeve.pages    the page file               hard link to snap/db
//! member/reeve-wal      the WAL                     symlink to wal                        a text file (the guard)
//! member/reeve.convert  A conversion is requested or in progress, so missing markers do not mean that they were deleted.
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
use crate::files::{self, at, exists, is_same_file};
use crate::layout::{
    FIRST_ETCD_SEGMENT, LOG, Layout, PAGES, WAL, has_reeve_segments, is_reeve_segment,
    write_markers,
};
use std::os::unix::fs::symlink;
use std::path::PathBuf;

const REQUEST: &str = "reeve.convert";

/// The old WAL directory, between the commit of its conversion and its removal.
const RETIRED_WAL: &str = "reeve-wal.old";

const GUARD: &[u8] = b"The WAL is in ./wal. This file keeps earlier Reeve releases, which would find no data, from starting here.\n";

impl Layout {
    fn old_pages(&self) -> PathBuf {
        self.member.join(PAGES)
    }

    fn old_wal(&self) -> PathBuf {
        self.member.join(LOG)
    }

    fn request(&self) -> PathBuf {
        self.member.join(REQUEST)
    }

    fn has_old_pages(&self) -> bool {
        exists(&self.old_pages()) && self.pages() == self.old_pages()
    }

    fn has_old_wal(&self) -> bool {
        self.wal_dir.is_none() && self.reeve_wal() == self.old_wal()
    }

    /// Whether the operator has put the old WAL directory on another disk, where it must stay.
    fn is_old_wal_elsewhere(&self) -> bool {
        self.old_wal().is_symlink() || !files::can_rename_between(&self.old_wal(), &self.member)
    }

    /// Whether the conversion has left the WAL on another disk, and the link `member/wal` no longer leads to it.
    fn has_unlinked_wal(&self) -> bool {
        !exists(&self.old_pages())
            && self.has_old_wal()
            && has_reeve_segments(&self.old_wal())
            && self.is_old_wal_elsewhere()
    }

    /// Whether the directory has the old layout and no `snap/db`, as the releases before 5540004e leave it.
    #[doc(hidden)]
    #[must_use]
    pub fn lacks_markers(&self) -> bool {
        self.has_old_pages() && !exists(&self.database())
    }

    /// Fails if `member/snap` or `member/wal` was deleted, replaced or copied as if it held the data, while the data is in the old
    /// layout. Modifies nothing.
    #[doc(hidden)]
    pub fn check_markers(&self) -> Result<(), Failure> {
        if exists(&self.request()) {
            return Ok(());
        }
        let wal = self.member.join(WAL);
        let had_markers = [self.snap(), wal.clone(), self.imported_version()]
            .iter()
            .any(|path| exists(path));
        if self.lacks_markers() && (had_markers || self.has_wal_link()) {
            return Err(self.deleted_marker("snap/db"));
        }
        if self.wal_dir.is_some() {
            return Ok(());
        }
        // Opening the directory reports this error, with the exit code of a wrong path instead of that of lost data.
        let Ok(names) = files::names(&wal) else {
            return Ok(());
        };
        let has_segment = names.iter().any(|name| name.ends_with(".wal"));
        // A finished import has the fence, and gets its markers when the member first starts.
        let had_segment = exists(&self.database()) && !self.is_fenced();
        if exists(&self.old_pages()) && had_segment && !has_segment {
            return Err(self.deleted_marker("wal/*.wal"));
        }
        if !has_segment && self.has_unlinked_wal() {
            let what = format!(
                "wal was deleted, but it was only a link: the WAL is still in {LOG}. To start without data, delete the contents of \
                 {LOG}/ and snap/. To keep the data, run `touch {}`",
                self.request().display()
            );
            return Err(Failure::at(&self.member, what));
        }
        if self.has_old_wal() && has_reeve_segments(&wal) {
            let what = "both wal/ and reeve-wal/ contain a WAL: move away the one that is out of date. If snap/ and wal/ were \
                        restored, move away reeve-wal/ and reeve.pages";
            return Err(Failure::at(&self.member, what));
        }
        if has_segment && !has_reeve_segments(&self.reeve_wal()) {
            let what = "snap/ and wal/ contain only the markers of an earlier Reeve release, which kept its WAL in \
                        member/reeve-wal or in --wal-dir, and its data in member/reeve.pages. Check --wal-dir, restore those files \
                        too, or remove this directory to start without data";
            return Err(Failure::at(&self.member, what));
        }
        Ok(())
    }

    /// The error for a directory from which the marker `name` was deleted.
    #[doc(hidden)]
    #[must_use]
    pub fn deleted_marker(&self, name: &str) -> Failure {
        let keep = if has_reeve_segments(&self.reeve_wal()) {
            format!(
                ". To keep the data, run `touch {}`",
                self.request().display()
            )
        } else {
            String::new()
        };
        let what = format!(
            "{name} was deleted, but an earlier Reeve release has left data in {PAGES}. To start without data, remove this whole \
             directory, and the contents of --wal-dir if it is set{keep}"
        );
        Failure::at(&self.member, what)
    }

    /// Makes the next [`Layout::convert`] convert a directory without markers. Until then, markers keep etcd out.
    #[doc(hidden)]
    pub fn request_conversion(&self) -> Result<(), Failure> {
        files::replace(&self.request(), b"")?;
        write_markers(&self.member)?;
        // The markers suffice for the conversion, and the request would hide their deletion.
        files::remove(&self.request())
    }

    /// Converts the directory if it has the old layout, and otherwise writes the guard. Resumes an interrupted conversion. Returns
    /// whether there was anything to convert. The caller holds the lock on `member`, and has called [`Layout::check_markers`].
    #[doc(hidden)]
    pub fn convert(&self) -> Result<bool, Failure> {
        let is_requested = exists(&self.request());
        if !is_requested && self.lacks_markers() {
            return Ok(false);
        }
        if !is_requested && !self.has_old_pages() && !self.has_old_wal() {
            return self.write_guard().map(|()| false);
        }
        files::replace(&self.request(), b"")?;
        if let Err(failure) = self.convert_wal().and_then(|()| self.convert_pages()) {
            // The member will run on the old files. Free the space of any copies, and restore the markers so that their deletion
            // is detected. If that fails too, the request remains and the next start tries again.
            let _ = self.undo_conversion();
            return Err(failure);
        }
        files::remove(&self.request())?;
        self.write_guard().map(|()| true)
    }

    fn undo_conversion(&self) -> Result<(), Failure> {
        self.remove_copied_segments()?;
        write_markers(&self.member)?;
        files::remove(&self.request())
    }

    fn remove_copied_segments(&self) -> Result<(), Failure> {
        let wal = self.member.join(WAL);
        if self.has_old_wal() {
            let names = files::names(&wal)?;
            for name in names.iter().filter(|name| is_reeve_segment(name)) {
                files::remove(&wal.join(name))?;
            }
        }
        Ok(())
    }

    fn convert_wal(&self) -> Result<(), Failure> {
        let (old, wal) = (self.old_wal(), self.member.join(WAL));
        let retired = self.member.join(RETIRED_WAL);
        files::remove(&wal.join(FIRST_ETCD_SEGMENT))?;
        if self.has_old_wal() {
            self.remove_copied_segments()?;
            if self.is_old_wal_elsewhere() {
                if exists(&wal) {
                    std::fs::remove_dir(&wal).map_err(at(&wal))?;
                }
                symlink(LOG, &wal).map_err(at(&wal))?;
                return files::sync_parent(&wal);
            }
            files::create_directory(&wal)?;
            // Spare segments hold no records.
            for name in files::names(&old)?
                .iter()
                .filter(|name| name.ends_with(".wal"))
            {
                files::link_or_copy(&old.join(name), &wal.join(name))?;
            }
            files::remove(&retired)?;
            files::rename(&old, &retired)?;
        }
        if exists(&retired) && !exists(&old) {
            // Without symbolic links there is no downgrade, and the guard is written instead.
            let _ = symlink(WAL, &old);
        }
        files::remove(&retired)
    }

    fn convert_pages(&self) -> Result<(), Failure> {
        if !self.has_old_pages() {
            return Ok(());
        }
        // The WAL may refer to such a file by name. Recovery installs or removes it.
        let is_snapshot = |name: &String| name.starts_with("reeve.pages.snapshot-");
        if files::names(&self.member)?.iter().any(is_snapshot) {
            let what = "a snapshot transfer was interrupted: the next start converts the page file";
            return Err(Failure::at(&self.member, what));
        }
        let (old, database) = (self.old_pages(), self.database());
        let is_import = self.is_fenced();
        files::create_directory(&self.snap())?;
        files::link_or_copy(&old.canonicalize().map_err(at(&old))?, &database)?;
        // No earlier release has run on a finished import, and a copy would be out of date after the first checkpoint.
        if is_import || !is_same_file(&old, &database) {
            files::remove(&old)?;
        }
        Ok(())
    }

    /// Writes the guard, unless `member/reeve-wal` exists or is not where earlier releases look for the WAL.
    #[doc(hidden)]
    pub fn write_guard(&self) -> Result<(), Failure> {
        if self.wal_dir.is_some() || exists(&self.old_wal()) {
            return Ok(());
        }
        files::replace(&self.old_wal(), GUARD)
    }

    fn has_wal_link(&self) -> bool {
        (self.old_wal().read_link()).is_ok_and(|target| target.as_os_str() == WAL)
    }

    fn has_page_link(&self) -> bool {
        exists(&self.old_pages()) && !self.has_old_pages()
    }

    /// Whether the directory has any downgrade links.
    #[doc(hidden)]
    #[must_use]
    pub fn has_downgrade_links(&self) -> bool {
        self.has_page_link() || self.has_wal_link()
    }

    /// Updates the hard link after a snapshot or a defragmentation has replaced the page file, which also frees the old file.
    #[doc(hidden)]
    pub fn refresh_downgrade_links(&self) -> Result<(), Failure> {
        let (link, database) = (self.old_pages(), self.database());
        if !self.has_page_link() || is_same_file(&link, &database) {
            return Ok(());
        }
        let temporary = self.member.join("reeve.link");
        files::remove(&temporary)?;
        match std::fs::hard_link(&database, &temporary) {
            Ok(()) => files::rename(&temporary, &link),
            Err(_) => self.remove_downgrade_links(),
        }
    }

    /// Replaces the downgrade links with the guard.
    #[doc(hidden)]
    pub fn remove_downgrade_links(&self) -> Result<(), Failure> {
        if self.has_page_link() {
            files::remove(&self.old_pages())?;
        }
        if self.has_wal_link() {
            files::replace(&self.old_wal(), GUARD)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::Kind;
    use std::fs;

    const SEGMENTS: [&str; 2] = ["0000000000000001.wal", "0000000000000002.wal"];

    fn page_file() -> Vec<u8> {
        [&[0; 32][..], b"reevepgs"].concat()
    }

    /// A directory as 5540004e leaves it.
    fn old_directory() -> (tempfile::TempDir, Layout) {
        let data = tempfile::tempdir().unwrap();
        let layout = Layout::new(data.path(), None);
        fs::create_dir_all(layout.old_wal()).unwrap();
        fs::write(layout.old_pages(), page_file()).unwrap();
        for name in SEGMENTS {
            fs::write(layout.old_wal().join(name), name).unwrap();
        }
        write_markers(&layout.member).unwrap();
        (data, layout)
    }

    fn assert_data_is_found(layout: &Layout) {
        assert_eq!(layout.kind(), Kind::Reeve);
        layout.check_markers().unwrap();
        assert_eq!(fs::read(layout.pages()).unwrap(), page_file());
        for name in SEGMENTS {
            let content = fs::read_to_string(layout.reeve_wal().join(name));
            assert_eq!(content.unwrap(), name);
        }
    }

    fn assert_converts(layout: &Layout) {
        assert!(layout.convert().unwrap());
        assert_data_is_found(layout);
        assert!(layout.database().symlink_metadata().unwrap().is_file());
        assert_eq!(layout.reeve_wal(), layout.member.join(WAL));
        assert!(!exists(&layout.reeve_wal().join(FIRST_ETCD_SEGMENT)));
        assert!(!layout.convert().unwrap());
    }

    #[test]
    fn a_conversion_resumes_after_a_crash_at_any_step() {
        let steps: [fn(&Layout); 8] = [
            |layout| fs::write(layout.request(), b"").unwrap(),
            |layout| fs::remove_file(layout.member.join(WAL).join(FIRST_ETCD_SEGMENT)).unwrap(),
            |layout| fs::write(layout.member.join(WAL).join(SEGMENTS[0]), SEGMENTS[0]).unwrap(),
            |layout| fs::write(layout.member.join(WAL).join(SEGMENTS[1]), SEGMENTS[1]).unwrap(),
            |layout| fs::rename(layout.old_wal(), layout.member.join(RETIRED_WAL)).unwrap(),
            |layout| symlink(WAL, layout.old_wal()).unwrap(),
            |layout| fs::hard_link(layout.old_pages(), layout.snap().join("db.part")).unwrap(),
            |layout| fs::rename(layout.snap().join("db.part"), layout.database()).unwrap(),
        ];
        for count in 0..=steps.len() {
            let (_data, layout) = old_directory();
            steps[..count].iter().for_each(|step| step(&layout));
            assert_data_is_found(&layout);
            assert_converts(&layout);
            let mut names = files::names(&layout.member).unwrap();
            names.sort();
            assert_eq!(names, [LOG, PAGES, "snap", WAL], "after {count} steps");
            assert!(is_same_file(&layout.old_pages(), &layout.database()));
            assert!(layout.has_wal_link());
        }
    }

    #[test]
    fn a_failed_conversion_leaves_a_usable_directory() {
        for obstacle in ["wal/0000000000000002.part", "reeve.pages.snapshot-1-9"] {
            let (_data, layout) = old_directory();
            let obstacle = layout.member.join(obstacle);
            fs::create_dir(&obstacle).unwrap();
            layout.convert().unwrap_err();
            assert_data_is_found(&layout);
            assert_eq!(layout.pages(), layout.old_pages());
            assert!(!exists(&layout.request()));
            fs::remove_dir(obstacle).unwrap();
            assert_converts(&layout);
        }
    }

    #[test]
    fn deleted_markers_are_reported_until_the_operator_keeps_the_data() {
        for deleted in ["snap", "snap/db", WAL, &format!("wal/{FIRST_ETCD_SEGMENT}")] {
            let (_data, layout) = old_directory();
            files::remove(&layout.member.join(deleted)).unwrap();
            let refusal = layout.check_markers().unwrap_err().to_string();
            assert!(refusal.contains("was deleted") && refusal.contains(REQUEST));
            fs::write(layout.request(), b"").unwrap();
            assert_converts(&layout);
        }
    }

    #[test]
    fn markers_without_data_and_two_wals_are_refused() {
        let (_data, layout) = old_directory();
        fs::write(layout.member.join(WAL).join(SEGMENTS[0]), b"restored").unwrap();
        let refusal = layout.check_markers().unwrap_err().to_string();
        assert!(refusal.contains("both wal/ and reeve-wal/"), "{refusal}");

        let (_data, layout) = old_directory();
        files::remove(&layout.old_wal()).unwrap();
        files::remove(&layout.old_pages()).unwrap();
        let refusal = layout.check_markers().unwrap_err().to_string();
        assert!(refusal.contains("only the markers"), "{refusal}");
    }

    #[test]
    fn a_directory_without_markers_is_converted_only_on_request() {
        let (_data, layout) = old_directory();
        files::remove(&layout.snap()).unwrap();
        files::remove(&layout.member.join(WAL)).unwrap();
        assert!(!layout.convert().unwrap());
        assert_data_is_found(&layout);
        assert!(!exists(&layout.snap()));
        layout.request_conversion().unwrap();
        assert_converts(&layout);
    }

    #[test]
    fn a_wal_behind_a_symbolic_link_stays_where_it_is() {
        let (data, layout) = old_directory();
        let elsewhere = data.path().join("elsewhere");
        fs::rename(layout.old_wal(), &elsewhere).unwrap();
        symlink(&elsewhere, layout.old_wal()).unwrap();
        assert_converts(&layout);
        layout.remove_downgrade_links().unwrap();
        assert_data_is_found(&layout);
        assert!(is_same_file(&layout.member.join(WAL), &elsewhere));
    }

    #[test]
    fn the_downgrade_links_follow_the_page_file_until_they_are_removed() {
        let (_data, layout) = old_directory();
        assert_converts(&layout);
        files::replace(&layout.database(), &page_file()).unwrap();
        assert!(!is_same_file(&layout.old_pages(), &layout.database()));
        layout.refresh_downgrade_links().unwrap();
        assert!(is_same_file(&layout.old_pages(), &layout.database()));
        layout.remove_downgrade_links().unwrap();
        assert!(!layout.has_downgrade_links() && layout.old_wal().is_file());
        // A program that still writes markers must not replace the page file.
        write_markers(&layout.member).unwrap();
        assert_data_is_found(&layout);
    }
}
