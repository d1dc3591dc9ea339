//! `migrate --check`: reports what would block an in-place migration. It changes neither the cluster nor its data directories.

mod cluster;
mod http;
mod rehearsal;
mod settings;
mod trial;

use crate::options::{Format, Migrate};
use reeve_cli::{escape_controls, human_bytes};
use reeve_datadir::failure::Failure;
use reeve_import::access::WiderAccess;
use reeve_import::installer::{self, BuiltInEtcd};
use reeve_import::switch::rehearsal::Outcome;
use reeve_import::switch::size::{check_quota, is_near_quota};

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
    /// Whether the rehearsal runs without the member's settings, and so without its peer certificate.
    has_default_settings: bool,
    warnings: Vec<String>,
    blockers: Vec<String>,
}

/// Rehearses the start of the member that the options name or, without one, checks what the cluster's API shows.
pub(crate) fn check(options: &Migrate) -> Result<Findings, Failure> {
    if options.cut_over {
        let what = "--check and --cut-over cannot be used together";
        return Err(Failure::Arguments(what.to_owned()));
    }
    let accepted = options.accept_wider_access.as_deref().unwrap_or_default();
    WiderAccess::parse_list(accepted).map_err(Failure::Arguments)?;
    let mut findings = Findings::default();
    if let Err(blocker) = check_installer(options) {
        findings.blockers.push(blocker.to_string());
    } else if let Some(settings) = rehearsal::find(options, &mut findings)? {
        rehearsal::rehearse(options, &settings, &mut findings)?;
    } else {
        let endpoints = options.endpoints().ok_or_else(|| {
            let what = "name the member with --pid, --manifest, --env-file, --config-file or --data-dir, or the cluster with --from";
            Failure::Arguments(what.to_owned())
        })?;
        cluster::check(&options.connection.settings()?, &endpoints, &mut findings)?;
        findings.check_size(options.quota_backend_bytes);
        let what = "only the cluster was checked, not any member's settings, files and v2 store: run the check on each member's \
                    host, with --pid or --data-dir";
        findings.warnings.push(what.to_owned());
    }
    let used = findings.imported_bytes.filter(|_| !findings.is_blocked());
    if used.is_some_and(|used| is_near_quota(used, findings.quota_bytes)) {
        let what = "the imported data almost reaches the space quota: raise --quota-backend-bytes";
        findings.warnings.push(what.to_owned());
    }
    Ok(findings)
}

/// The rehearsal would notice this too, but k3s has no etcd process from which to take its settings.
fn check_installer(options: &Migrate) -> Result<(), BuiltInEtcd> {
    let name = |pid| std::fs::read_to_string(format!("/proc/{pid}/comm")).ok();
    match options.settings.pid.and_then(name) {
        Some(name) if name.starts_with("k3s") => Err(BuiltInEtcd),
        _ => options.data_dir.as_deref().map_or(Ok(()), installer::check),
    }
}

impl Findings {
    fn add(&mut self, outcome: Outcome) {
        if self.voters == 0 && outcome.voters > 0 {
            self.check_voters(outcome.voters);
        }
        self.database_bytes = outcome.database_bytes;
        self.imported_bytes = outcome.imported_bytes;
        self.quota_bytes = outcome.quota_bytes;
        self.warnings.extend(outcome.warnings);
        self.blockers.extend(outcome.blockers);
        if !self.has_default_settings {
            self.blockers.extend(outcome.unreachable_voters);
        }
    }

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

    fn check_size(&mut self, quota_flag: Option<i64>) {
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
