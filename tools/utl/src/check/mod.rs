//! `migrate --check`: reports what would block an in-place migration. It changes neither the cluster nor its data directories.

mod cluster;
mod http;
mod trial;

use crate::failure::Failure;
use crate::options::{Format, Migrate};
use reeve_cli::{escape_controls, human_bytes};
use reeve_engine::members::MemberRecord;
use reeve_import::etcd::EtcdMember;
use reeve_import::layout::{Kind, Layout};
use reeve_import::member_files::MEMBER;
use reeve_import::switch::size::{check_free_space, check_quota, is_near_quota};
use std::fs::{File, TryLockError};
use std::path::Path;
use trial::Trial;

/// The exit code if the check found a blocker. Code 1 means that the check could not be completed.
pub(crate) const BLOCKED: u8 = 3;

/// etcd's default quota, which is also Reeve's.
const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;

/// The results of the check.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    voters: usize,
    /// The size of etcd's database.
    database_bytes: u64,
    /// The bytes in use after the trial import, if it succeeded.
    imported_bytes: Option<u64>,
    /// The smallest quota that the members report, as a value of `--quota-backend-bytes`.
    reported_quota: Option<i64>,
    /// The quota that applies; 0 for none.
    quota_bytes: u64,
    warnings: Vec<String>,
    blockers: Vec<String>,
}

/// Checks the cluster or the directory that the options name.
pub(crate) fn check(options: &Migrate) -> Result<Findings, Failure> {
    if options.cut_over {
        let what = "--check and --cut-over cannot be used together";
        return Err(Failure::Arguments(what.to_owned()));
    }
    let own = options.data_dir.as_deref();
    let own = own.map(|data| Layout::new(data, options.wal_dir.as_deref()));
    let mut findings = Findings::default();
    let target = if let Some(endpoints) = options.endpoints() {
        cluster::check(&options.connection.settings()?, &endpoints, &mut findings)?;
        if own
            .as_ref()
            .is_none_or(|layout| layout.kind() != Kind::Etcd)
        {
            let what = "--data-dir does not name an etcd data directory, so the files for an in-place migration were not checked";
            findings.warnings.push(what.to_owned());
        }
        own
    } else {
        let (data, wal) = match (&options.from, &options.data_dir) {
            (Some(from), _) => (from, &options.from_wal_dir),
            (None, Some(data)) => (data, &options.wal_dir),
            (None, None) => return Err(crate::migrate::missing_source()),
        };
        let source = Layout::new(data, wal.as_deref());
        check_directory(data, &source, &mut findings)?;
        own.or(Some(source))
    };
    findings.check_size(options.quota_backend_bytes, target.as_ref());
    if let Some(layout) = target.filter(|layout| layout.kind() == Kind::Etcd)
        && let Err(failure) = layout.check_renames()
    {
        findings.blockers.push(failure.to_string());
    }
    Ok(findings)
}

fn check_directory(data: &Path, layout: &Layout, findings: &mut Findings) -> Result<(), Failure> {
    let database = File::open(data.join(MEMBER).join("snap/db"));
    if layout.kind() != Kind::Etcd {
        return Err(Failure::at(data, crate::migrate::NO_ETCD_DATA));
    }
    if database.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock))) {
        let what = "etcd is running on this directory: pass its client URL as --from, and the directory as --data-dir";
        return Err(Failure::at(data, what));
    }
    let member = match EtcdMember::open(layout) {
        Ok(member) => member,
        Err(failure) => {
            findings.blockers.push(failure.to_string());
            return Ok(());
        }
    };
    let (members, own) = (&member.membership.members, member.identity.member_id);
    if !members.contains_key(&own) {
        let what =
            format!("member {own:x} was removed from its cluster, or had not finished joining it");
        findings.blockers.push(what);
    }
    let is_voter = |member: &&MemberRecord| !member.learner;
    findings.check_voters(members.values().filter(is_voter).count());
    Trial::new()?.import(&member.file, Some(&member), findings)
}

impl Findings {
    /// While members are replaced one at a time, etcd keeps its majority until Reeve has one only if the number of voters is odd.
    fn check_voters(&mut self, voters: usize) {
        self.voters = voters;
        if voters.is_multiple_of(2) {
            self.blockers.push(format!(
                "with {voters} voters, neither etcd nor Reeve has a majority once half of them are replaced, and writes fail until \
                 one more is. Add or remove a voter first"
            ));
        }
    }

    fn check_size(&mut self, quota_flag: Option<i64>, target: Option<&Layout>) {
        let quota = quota_flag.or(self.reported_quota);
        self.quota_bytes = match quota {
            None | Some(0) => DEFAULT_QUOTA_BYTES,
            Some(bytes) => u64::try_from(bytes).unwrap_or(0),
        };
        let Some(used) = self.imported_bytes else {
            return;
        };
        if quota.is_none() {
            let what = "etcd's quota is unknown, so the default was assumed: pass --quota-backend-bytes if etcd sets it";
            self.warnings.push(what.to_owned());
        }
        if let Err(error) = check_quota(used, self.quota_bytes) {
            self.blockers.push(error.to_string());
        } else if is_near_quota(used, self.quota_bytes) {
            let what =
                "the imported data almost reaches the space quota: raise --quota-backend-bytes";
            self.warnings.push(what.to_owned());
        }
        match target.map(|layout| check_free_space(layout, used)) {
            Some(Ok(())) => {}
            Some(Err(failure)) => self.blockers.push(failure.to_string()),
            None => {
                let what = "free disk space was not checked: run the check on each member's host, with its --data-dir";
                self.warnings.push(what.to_owned());
            }
        }
    }

    pub(crate) fn is_blocked(&self) -> bool {
        !self.blockers.is_empty()
    }

    pub(crate) fn format(&self, format: Format) -> String {
        if format == Format::Json {
            let json = serde_json::json!({
                "voters": self.voters,
                "databaseBytes": self.database_bytes,
                "importedBytes": self.imported_bytes,
                "quotaBytes": self.quota_bytes,
                "warnings": self.warnings,
                "blockers": self.blockers,
            });
            return format!("{json}\n");
        }
        let mut lines = Vec::new();
        if let Some(used) = self.imported_bytes {
            let quota = match self.quota_bytes {
                0 => "no quota".to_owned(),
                quota => format!(
                    "{} % of the quota of {}",
                    used * 100 / quota,
                    human_bytes(quota)
                ),
            };
            lines.push(format!("voters: {}", self.voters));
            lines.push(format!(
                "etcd's database: {}",
                human_bytes(self.database_bytes)
            ));
            lines.push(format!("after the import: {} ({quota})", human_bytes(used)));
        }
        lines.extend(self.warnings.iter().map(|text| format!("warning: {text}")));
        lines.extend(self.blockers.iter().map(|text| format!("blocker: {text}")));
        lines.push(match self.blockers.len() {
            0 => "no blockers found".to_owned(),
            count => format!("{} found", reeve_cli::counted(count, "blocker")),
        });
        lines
            .iter()
            .map(|line| escape_controls(line) + "\n")
            .collect()
    }
}
