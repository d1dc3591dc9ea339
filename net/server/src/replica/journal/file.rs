//! `member/reeve.journal`: keeps the timeline across restarts, and the journal's entries across a graceful one.
//!
//! The file is a sequence of frames: the length of a [`Saved`] message and its CRC-32, as 4-byte little-endian numbers, and the
//! message. It is a cache that is never fsynced. Reading stops at the first bad frame, and the member then knows fewer times.

use super::saved_ages::SavedAges;
use super::timeline::{Change, Sample};
use bytes::{Buf as _, BufMut as _, Bytes};
use prost::Message as _;
use reeve_datadir::names::JOURNAL;
use reeve_engine::disk::Directory;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;

/// The file is rewritten after this many samples have been appended, which keeps it below 10 MiB while the member runs.
const MAX_APPENDED_SAMPLES: usize = 1 << 17;

/// Frames that wait for a slow disk. Beyond this number, their contents are sent later.
const QUEUED_FRAMES: usize = 4;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Saved {
    #[prost(fixed64, tag = "1")]
    pub(super) cluster_identity: u64,
    #[prost(message, repeated, tag = "2")]
    pub(super) samples: Vec<Sample>,
    #[prost(message, repeated, tag = "3")]
    pub(super) changes: Vec<Change>,
    /// Length-delimited `journalpb.Entry` messages.
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) entries: Bytes,
    /// What the cluster's clock had reached at a graceful stop.
    #[prost(int64, tag = "5")]
    pub(super) stopped_ms: i64,
    /// The ages of all revisions, which replace those of earlier frames.
    #[prost(message, optional, tag = "6")]
    pub(super) ages: Option<SavedAges>,
}

/// Writes the file on a thread of its own, because even a buffered write can wait for the disk.
#[derive(Debug)]
pub(super) struct JournalFile {
    /// Each frame, and whether it replaces the file.
    frames: SyncSender<(Saved, bool)>,
    thread: JoinHandle<()>,
    /// The Raft index up to which the timeline was sent; 0 if the next frame replaces the file.
    saved_index: u64,
    appended_samples: usize,
}

fn crc(bytes: &[u8]) -> u32 {
    let mut crc = flate2::Crc::new();
    crc.update(bytes);
    crc.sum()
}

fn next_frame(bytes: &mut Bytes) -> Option<Saved> {
    let length = bytes.try_get_u32_le().ok()? as usize;
    let checksum = bytes.try_get_u32_le().ok()?;
    let message = (length <= bytes.len()).then(|| bytes.split_to(length))?;
    (crc(&message) == checksum).then(|| Saved::decode(message).ok())?
}

/// The readable frames of this cluster, joined.
pub(super) fn load(member: &Path, cluster_identity: u64) -> Saved {
    let mut bytes = Bytes::from(fs::read(member.join(JOURNAL)).unwrap_or_default());
    let mut all = Saved::default();
    let frames = std::iter::from_fn(|| next_frame(&mut bytes));
    for frame in frames.take_while(|frame| frame.cluster_identity == cluster_identity) {
        all.samples.extend(frame.samples);
        all.changes.extend(frame.changes);
        (all.entries, all.stopped_ms) = (frame.entries, frame.stopped_ms);
        all.ages = frame.ages;
    }
    all
}

fn write(path: &Path, saved: &Saved, replaces: bool) -> io::Result<()> {
    let message = saved.encode_to_vec();
    let mut frame = Vec::with_capacity(message.len() + 8);
    frame.put_u32_le(message.len() as u32);
    frame.put_u32_le(crc(&message));
    frame.put_slice(&message);
    if !replaces {
        return OpenOptions::new()
            .append(true)
            .open(path)?
            .write_all(&frame);
    }
    // Entries can contain password hashes.
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    options.open(path)?.write_all(&frame)
}

impl JournalFile {
    pub(super) fn start(member: &Path) -> io::Result<Self> {
        // The thread can outlive the caller's handle of the directory.
        let member = Directory::open(member)?;
        let (frames, received) = sync_channel::<(Saved, bool)>(QUEUED_FRAMES);
        let thread = std::thread::Builder::new().name("reeve-journal".to_owned());
        let thread = thread.spawn(crate::runtime::scope::inherit(move || {
            let path = member.handle_path().join(JOURNAL);
            let mut has_failed = false;
            for (saved, replaces) in received {
                // A frame after a lost one would hide the gap.
                if replaces || !has_failed {
                    let result = write(&path, &saved, replaces);
                    has_failed = result.is_err();
                    if let Err(error) = result {
                        crate::warn!(
                            "failed to save the times of revisions; undo --to-time will not know them after a restart",
                            "path" => reeve_datadir::files::shown_path(&path).display().to_string(),
                            "error" => error.to_string(),
                        );
                    }
                }
            }
        }))?;
        Ok(JournalFile {
            frames,
            thread,
            saved_index: 0,
            appended_samples: 0,
        })
    }

    /// The next frame must hold the timeline after this Raft index.
    pub(super) fn saved_index(&self) -> u64 {
        self.saved_index
    }

    /// Makes the next frame replace the file.
    pub(super) fn start_over(&mut self) {
        (self.saved_index, self.appended_samples) = (0, 0);
    }

    pub(super) fn save(&mut self, saved: Saved) {
        let Some(last_index) = saved.samples.last().map(|sample| sample.index) else {
            return;
        };
        let count = saved.samples.len() + saved.ages.as_ref().map_or(0, SavedAges::count);
        let replaces = self.saved_index == 0;
        if self.frames.try_send((saved, replaces)).is_ok() {
            self.saved_index = last_index;
            self.appended_samples += if replaces { 0 } else { count };
        }
        if self.appended_samples > MAX_APPENDED_SAMPLES {
            self.start_over();
        }
    }

    /// Replaces the file, and waits until that is done.
    pub(super) fn finish(self, saved: Saved) {
        let _ = self.frames.send((saved, true));
        drop(self.frames);
        let _ = self.thread.join();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_torn_file_or_that_of_another_cluster_yields_no_wrong_samples() {
        let member = tempfile::tempdir().unwrap();
        let path = member.path().join(JOURNAL);
        for index in 1..=3 {
            let sample = Sample {
                index,
                ..Sample::default()
            };
            let saved = Saved {
                cluster_identity: 7,
                samples: vec![sample],
                ..Saved::default()
            };
            write(&path, &saved, index == 1).unwrap();
        }
        assert_eq!(load(member.path(), 7).samples.len(), 3);
        assert_eq!(load(member.path(), 8), Saved::default());
        let whole = fs::read(&path).unwrap();
        for offset in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[offset] ^= 0x40;
            for bytes in [&whole[..offset], &flipped] {
                fs::write(&path, bytes).unwrap();
                let intact_frames = offset / (whole.len() / 3);
                assert_eq!(load(member.path(), 7).samples.len(), intact_frames);
            }
        }
    }
}
