//! The bootstrap record, a file next to the WAL that stores how a member entered its cluster.
//!
//! The WAL contains the member's identity as soon as it is created, but contains the initial peers only once the first entries are
//! written. A member that is stopped in between resumes from this record, because discovery may not give the same result again. If
//! the WAL is lost later, the record shows that a WAL once existed.

use super::{Bootstrap, Rebuilt};
use crate::replica::peer::http::{read_listing, write_listing};
use reeve_datadir::files;
use reeve_datadir::names::{REBUILD_PLAN, RECORD};
use serde_json::Value;
use std::io;
use std::path::Path;

/// The version of the file format.
const VERSION: u64 = 1;

/// Why a bootstrap record cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecordError {
    /// An I/O operation failed.
    #[error("{path}: {source}")]
    Disk {
        /// The path of the record.
        path: String,
        /// The underlying error.
        source: io::Error,
    },
    /// The record cannot be parsed.
    #[error("{path}: {why}")]
    Unreadable {
        /// The path of the record.
        path: String,
        /// The parse error.
        why: String,
    },
}

/// Why a text is not a bootstrap record.
#[derive(Debug, thiserror::Error)]
enum ParseError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("it was written by another release")]
    Version,
    #[error("{name} is not a valid ID")]
    Id { name: &'static str },
    #[error("{name}: {error}")]
    Members { name: &'static str, error: String },
    #[error("invalid value for the field `rebuilt`")]
    Rebuilt,
    #[error("invalid value for the field `begun`")]
    Begun,
}

impl Bootstrap {
    /// Durably writes the bootstrap record.
    ///
    /// # Errors
    /// [`RecordError::Disk`].
    pub(crate) fn save(&self, directory: &Path) -> Result<(), RecordError> {
        let (path, text) = (directory.join(RECORD), self.to_text());
        let written = files::replace_through(&path.with_extension("tmp"), &path, text.as_bytes());
        written.map_err(|failure| RecordError::Disk {
            path: directory.display().to_string(),
            source: io::Error::other(failure),
        })
    }

    /// Records that the member now has a WAL, unless the record already says so.
    ///
    /// # Errors
    /// [`RecordError::Disk`].
    pub(crate) fn mark_wal_created(&self, directory: &Path) -> Result<(), RecordError> {
        let is_recorded = |saved: &Bootstrap| {
            saved.begun && saved.cluster == self.cluster && saved.member == self.member
        };
        // An unreadable record is overwritten.
        if Self::load(directory).is_ok_and(|saved| saved.as_ref().is_some_and(is_recorded)) {
            return Ok(());
        }
        let begun = Bootstrap {
            begun: true,
            ..self.clone()
        };
        begun.save(directory)
    }

    /// Reads the bootstrap record, if there is one.
    ///
    /// # Errors
    /// [`RecordError`].
    pub(crate) fn load(directory: &Path) -> Result<Option<Self>, RecordError> {
        Self::read(&directory.join(RECORD))
    }

    /// The state of an unfinished rebuild in this directory: its bootstrap record, or else its plan.
    ///
    /// # Errors
    /// [`RecordError`].
    pub(super) fn prepared(directory: &Path) -> Result<Option<Self>, RecordError> {
        match Self::load(directory)? {
            Some(saved) => Ok(Some(saved)),
            None => Self::read(&directory.join(REBUILD_PLAN)),
        }
    }

    fn read(path: &Path) -> Result<Option<Self>, RecordError> {
        let display_path = || path.display().to_string();
        let text = match std::fs::read(path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => {
                return Err(RecordError::Disk {
                    path: display_path(),
                    source,
                });
            }
        };
        let read = Self::from_text(&text);
        let read = read.map_err(|why| RecordError::Unreadable {
            path: display_path(),
            why: why.to_string(),
        });
        read.map(Some)
    }

    pub(super) fn to_text(&self) -> String {
        let list = |records| write_listing(records).trim_end().to_owned();
        let rebuilt = match self.rebuilt {
            None => "null",
            Some(Rebuilt::Voter) => "\"voter\"",
            Some(Rebuilt::Learner) => "\"learner\"",
        };
        format!(
            "{{\"version\":{VERSION},\"cluster\":\"{:x}\",\"member\":\"{:x}\",\"rebuilt\":{rebuilt},\"begun\":{},\n\"founders\":{},\n\"peers\":{}}}\n",
            self.cluster,
            self.member,
            self.begun,
            list(&self.founders),
            list(&self.peers),
        )
    }

    fn from_text(text: &[u8]) -> Result<Self, ParseError> {
        let value: Value = serde_json::from_slice(text)?;
        if value.get("version").and_then(Value::as_u64) != Some(VERSION) {
            return Err(ParseError::Version);
        }
        let id = |name: &'static str| {
            let text = value.get(name).and_then(Value::as_str);
            let id = text.and_then(|text| u64::from_str_radix(text, 16).ok());
            id.ok_or(ParseError::Id { name })
        };
        let list = |name: &'static str| {
            let list = value.get(name).unwrap_or(&Value::Null).to_string();
            read_listing(list.as_bytes()).map_err(|error| ParseError::Members {
                name,
                error: error.to_string(),
            })
        };
        let rebuilt = match value.get("rebuilt") {
            Some(Value::Null) => None,
            Some(Value::String(role)) if role == "voter" => Some(Rebuilt::Voter),
            Some(Value::String(role)) if role == "learner" => Some(Rebuilt::Learner),
            _ => return Err(ParseError::Rebuilt),
        };
        let begun = match value.get("begun") {
            // Early releases did not write this field.
            None => false,
            Some(begun) => begun.as_bool().ok_or(ParseError::Begun)?,
        };
        Ok(Bootstrap {
            cluster: id("cluster")?,
            member: id("member")?,
            rebuilt,
            begun,
            founders: list("founders")?,
            peers: list("peers")?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_node::MemberRecord;

    fn bootstrap() -> Bootstrap {
        let member = |id: u64, name: &str| MemberRecord {
            name: name.to_owned(),
            peer_urls: vec![format!("http://10.0.0.{}:2380", id % 7)],
            ..MemberRecord::bare(id)
        };
        Bootstrap {
            cluster: u64::MAX,
            member: 1,
            founders: vec![member(1, "a"), member(0xffff_ffff_ffff, "")],
            peers: vec![member(1, "a")],
            rebuilt: Some(Rebuilt::Voter),
            begun: false,
        }
    }

    #[test]
    fn a_record_round_trips() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(Bootstrap::load(directory.path()).unwrap(), None);
        for rebuilt in [None, Some(Rebuilt::Voter), Some(Rebuilt::Learner)] {
            let bootstrap = Bootstrap {
                rebuilt,
                ..bootstrap()
            };
            bootstrap.save(directory.path()).unwrap();
            let saved = Bootstrap::load(directory.path()).unwrap();
            assert_eq!(saved, Some(bootstrap));
        }
    }

    #[test]
    fn the_record_shows_that_a_wal_existed() {
        let directory = tempfile::tempdir().unwrap();
        let saved = || Bootstrap::load(directory.path()).unwrap().unwrap();
        bootstrap().save(directory.path()).unwrap();
        assert!(!saved().begun);
        saved().mark_wal_created(directory.path()).unwrap();
        let begun = Bootstrap {
            begun: true,
            ..bootstrap()
        };
        assert_eq!(saved(), begun);
        // A restarting member replaces a record that is missing, corrupt or from another member.
        let path = directory.path().join(RECORD);
        let other = Bootstrap {
            member: 9,
            ..begun.clone()
        };
        for bad in [None, Some("damaged"), Some(&*other.to_text())] {
            let result = match bad {
                None => std::fs::remove_file(&path),
                Some(text) => std::fs::write(&path, text),
            };
            result.unwrap();
            begun.mark_wal_created(directory.path()).unwrap();
            assert_eq!(saved(), begun);
        }
        // A record from an early release.
        let old = bootstrap().to_text().replace("\"begun\":false,", "");
        assert_eq!(Bootstrap::from_text(old.as_bytes()).unwrap(), bootstrap());
    }

    #[test]
    fn the_record_of_a_rebuild_takes_precedence_over_its_plan() {
        let directory = tempfile::tempdir().unwrap();
        let prepared = || Bootstrap::prepared(directory.path()).unwrap();
        assert_eq!(prepared(), None);
        std::fs::write(directory.path().join(REBUILD_PLAN), bootstrap().to_text()).unwrap();
        assert_eq!(prepared(), Some(bootstrap()));
        let done = Bootstrap {
            member: 9,
            ..bootstrap()
        };
        done.save(directory.path()).unwrap();
        assert_eq!(prepared(), Some(done));
    }

    #[test]
    fn a_corrupt_record_is_rejected_with_its_file_name() {
        let directory = tempfile::tempdir().unwrap();
        let whole = bootstrap().to_text();
        for bad in [
            "",
            "{}",
            "nonsense",
            &whole[..whole.len() / 2],
            &whole.replace("\"version\":1", "\"version\":2"),
            &whole.replace("\"begun\":false", "\"begun\":1"),
            &whole.replace("\"cluster\":\"f", "\"cluster\":\"z"),
        ] {
            std::fs::write(directory.path().join(RECORD), bad).unwrap();
            let refused = Bootstrap::load(directory.path()).unwrap_err().to_string();
            assert!(refused.contains(RECORD), "{refused}");
        }
    }
}
