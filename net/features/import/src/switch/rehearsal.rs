//! Runs the import of a migration in a scratch directory, and never fences. etcd may be running.

use super::Switch;
use super::size::used_bytes;
use crate::election::Stage;
use crate::etcd::{EtcdMember, Extent, Replayed};
use reeve_datadir::failure::Failure;
use reeve_datadir::layout::Layout;
use reeve_datadir::names::PAGES;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The files of a rehearsal.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Scratch {
    /// The directory for the imported data.
    pub directory: PathBuf,
    /// If etcd is running, a snapshot that takes the place of its database, which cannot be read while it changes.
    pub snapshot: Option<PathBuf>,
    /// The ID of the cluster that the snapshot came from, if known.
    pub cluster: Option<u64>,
}

/// A user and its groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// The user ID.
    pub uid: u32,
    /// The primary group.
    pub gid: u32,
    /// The supplementary groups.
    pub groups: Vec<u32>,
}

/// The first argument of `reeve rehearse`, as JSON. The member's flags follow it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Request {
    /// The user to change to.
    pub user: Option<User>,
    /// `None` only loads the settings.
    pub scratch: Option<Scratch>,
    /// Replaces the member's `--quota-backend-bytes`. A flag could not, because a configuration file overrides all flags.
    pub quota_backend_bytes: Option<i64>,
    /// Replaces the member's `--accept-wider-access`.
    pub accept_wider_access: Option<String>,
}

/// The output of `reeve rehearse`, as JSON.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Outcome {
    /// `None` if the settings are invalid.
    pub member: Option<MemberPaths>,
    /// The number of voters.
    pub voters: usize,
    /// The size of etcd's database.
    pub database_bytes: u64,
    /// The bytes in use after the import, if it succeeded.
    pub imported_bytes: Option<u64>,
    /// The quota; 0 for none.
    pub quota_bytes: u64,
    /// What the operator should know.
    pub warnings: Vec<String>,
    /// What would keep the migration from completing.
    pub blockers: Vec<String>,
    /// The blockers about voters that do not respond, which count only if the settings include the real peer certificate.
    pub unreachable_voters: Vec<String>,
    /// Why the rehearsal could not finish, which says nothing about the migration.
    pub error: Option<String>,
}

/// The settings with which a tool finds a member.
#[derive(Debug, Serialize, Deserialize)]
pub struct MemberPaths {
    /// The absolute path of the data directory.
    pub data_dir: PathBuf,
    /// The absolute path of the WAL directory.
    pub wal_dir: PathBuf,
    /// The advertised client URLs.
    pub client_urls: Vec<String>,
    /// The CA bundle for client certificates.
    pub ca_file: Option<PathBuf>,
    /// The member's certificate and key.
    pub identity: Option<(PathBuf, PathBuf)>,
}

impl Scratch {
    pub(super) fn read(&self, layout: &Layout) -> Result<EtcdMember, Failure> {
        match &self.snapshot {
            Some(snapshot) => EtcdMember::read(layout, snapshot, Extent::Running(self.cluster)),
            None => EtcdMember::open(layout),
        }
    }
}

impl Switch {
    /// Like [`Switch::open`], for a rehearsal. The directory must be etcd's.
    pub fn open_for_rehearsal(layout: Layout, scratch: Scratch) -> Result<Self, Failure> {
        let source = scratch.read(&layout)?;
        Self::of_source(layout, source, Some(scratch))
    }

    /// Completes the import of a rehearsal with this member's log. Also returns the bytes in use.
    pub fn complete_rehearsal(mut self) -> Result<(Replayed, u64), Failure> {
        assert!(self.scratch.is_some(), "this is not a rehearsal");
        self.status.report.stage = Stage::Fenced;
        let replayed = self.complete(None)?;
        Ok((replayed, used_bytes(&self.staging().join(PAGES))?))
    }
}
