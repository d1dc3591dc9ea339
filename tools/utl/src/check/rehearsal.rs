//! Rehearses the start of a member on this host. The server itself does that (`reeve rehearse`), with the member's flags,
//! environment and user, so that the check and the migration cannot disagree.

use super::settings::{self, Settings};
use super::trial::Trial;
use super::{Findings, cluster};
use crate::options::Migrate;
use reeve_datadir::failure::Failure;
use reeve_datadir::files::is_same_file;
use reeve_import::switch::rehearsal::{MemberPaths, Outcome, Request, Scratch};
use std::fs::{File, TryLockError};
use std::os::unix::fs::chown;
use std::path::Path;
use std::process::{Command, Stdio};

const DATABASE: &str = "member/snap/db";

/// The settings of the member that the options name; `None` if they name only a cluster.
pub(super) fn find(
    options: &Migrate,
    findings: &mut Findings,
) -> Result<Option<Settings>, Failure> {
    let source = &options.settings;
    let (data, wal) = match &options.from {
        Some(from) if options.endpoints().is_none() => (Some(from), &options.from_wal_dir),
        _ => (options.data_dir.as_ref(), &options.wal_dir),
    };
    let settings = if let Some(pid) = source.pid {
        Settings::of_process(pid)?
    } else if let Some(path) = &source.manifest {
        Settings::of_manifest(path)?
    } else if let Some(path) = &source.env_file {
        let mut settings = Settings::of_environment_file(path)?;
        // Debian sets this variable in the unit instead of the file.
        let has_flag = settings.flags.iter().any(|flag| flag.contains("-data-dir"));
        if let Some(data) = data.filter(|_| !has_flag) {
            let variable = settings.environment.entry("ETCD_DATA_DIR".to_owned());
            variable.or_insert(data.display().to_string());
        }
        settings
    } else if let Some(path) = &source.config_file {
        Settings {
            flags: vec![format!("--config-file={}", path.display())],
            ..Settings::default()
        }
    } else if let Some(data) = data.filter(|data| data.join(DATABASE).exists()) {
        match settings::process_with_open_file(&data.join(DATABASE)) {
            Some(pid) => Settings::of_process(pid)?,
            None => default_settings(options, data, wal.as_deref(), findings)?,
        }
    } else {
        return match data.filter(|_| options.endpoints().is_none()) {
            Some(data) => Err(Failure::at(data, crate::migrate::NO_ETCD_DATA)),
            None => Ok(None),
        };
    };
    Ok(Some(settings))
}

fn default_settings(
    options: &Migrate,
    data: &Path,
    wal: Option<&Path>,
    findings: &mut Findings,
) -> Result<Settings, Failure> {
    let what = "the member's settings were not checked, and defaults were assumed: pass --pid, --manifest, --env-file or \
                --config-file";
    findings.warnings.push(what.to_owned());
    findings.has_default_settings = true;
    let mut flags = vec![format!("--data-dir={}", data.display())];
    // Without the flag, the v2 keys of a member that serves them would count as newly readable. In a copy, they always do.
    let is_copy = options
        .data_dir
        .as_ref()
        .is_some_and(|target| target != data);
    flags.extend((!is_copy).then(|| "--enable-v2".to_owned()));
    flags.extend(wal.map(|wal| format!("--wal-dir={}", wal.display())));
    if let Some(endpoints) = options.endpoints() {
        cluster::check_members(&options.connection.settings()?, &endpoints, findings)?;
        let quota = findings.reported_quota;
        flags.extend(quota.map(|bytes| format!("--quota-backend-bytes={bytes}")));
    }
    Ok(Settings {
        flags,
        ..Settings::default()
    })
}

pub(super) fn rehearse(
    options: &Migrate,
    settings: &Settings,
    findings: &mut Findings,
) -> Result<(), Failure> {
    let mut loaded = run_server(settings, &Request::default())?;
    let Some(member) = loaded.member.take() else {
        findings.blockers.extend(loaded.blockers);
        return Ok(());
    };
    let database = member.data_dir.join(DATABASE);
    check_same_directory(options, &member, &database)?;
    let file = File::open(&database).map_err(|error| Failure::at(&database, error))?;
    let bytes = file.metadata().map_or(0, |found| found.len());
    let is_running = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
    drop(file);
    let trial = Trial::new()?;
    trial.check_space(bytes, &[&member.data_dir, &member.wal_dir])?;
    let mut scratch = Scratch {
        directory: trial.path().to_owned(),
        snapshot: is_running.then(|| trial.snapshot()),
        cluster: None,
    };
    if let Some(snapshot) = &scratch.snapshot {
        scratch.cluster = download(options, &member, snapshot)?;
    }
    let user = settings.user.clone();
    let user = user.map_or_else(|| settings::owner(&member.data_dir.join("member")), Ok)?;
    let own_id = rustix::process::geteuid();
    if own_id.is_root() {
        for path in [&scratch.directory].into_iter().chain(&scratch.snapshot) {
            chown(path, Some(user.uid), Some(user.gid))
                .map_err(|error| Failure::at(path, error))?;
        }
    } else if own_id.as_raw() != user.uid {
        let what = format!(
            "the member runs as user {}: run the check as that user or as root",
            user.uid
        );
        return Err(Failure::Source(what));
    }
    let request = Request {
        user: Some(user).filter(|user| own_id.is_root() && user.uid != 0),
        scratch: Some(scratch),
        quota_backend_bytes: options.quota_backend_bytes,
        accept_wider_access: options.accept_wider_access.clone(),
    };
    findings.add(run_server(settings, &request)?);
    Ok(())
}

/// The paths in a container's settings may lead to other files here.
fn check_same_directory(
    options: &Migrate,
    member: &MemberPaths,
    database: &Path,
) -> Result<(), Failure> {
    let in_process = |pid| format!("/proc/{pid}/root{}", database.display()).into();
    let named = options.data_dir.as_ref().map(|data| data.join(DATABASE));
    let named = named.filter(|_| options.from.is_none() || options.endpoints().is_some());
    let mut others = options
        .settings
        .pid
        .map(in_process)
        .into_iter()
        .chain(named);
    if !others.all(|other| is_same_file(&other, database)) || !database.exists() {
        let what = "the settings name this data directory, but the member's data is not there. Run the check where the member's \
                    files have the same paths as in its settings, such as a container with the same mounts";
        return Err(Failure::at(&member.data_dir, what));
    }
    Ok(())
}

/// Saves a snapshot of the running member, and returns the cluster ID. The connection defaults to the member's own URLs and TLS files.
fn download(options: &Migrate, member: &MemberPaths, path: &Path) -> Result<Option<u64>, Failure> {
    let mut connection = options.connection.settings()?;
    connection.cacert = connection.cacert.or(member.ca_file.clone());
    connection.identity = connection.identity.or(member.identity.clone());
    let endpoints = options.endpoints().unwrap_or(member.client_urls.clone());
    cluster::download(&connection, &endpoints, path).map_err(|failure| {
        Failure::Source(format!(
            "{failure}. etcd is running on this directory: pass its client URL as --from (a voter's if it is a learner), with credentials that may save a snapshot"
        ))
    })
}

fn run_server(settings: &Settings, request: &Request) -> Result<Outcome, Failure> {
    let own = std::env::current_exe().map_err(|error| Failure::Source(error.to_string()))?;
    let server = own.with_file_name("reeve");
    let request = serde_json::to_string(request).map_err(|error| Failure::at(&server, error))?;
    let mut command = Command::new(&server);
    command.args(["rehearse", &request]).args(&settings.flags);
    // The server starts as this tool's user, so variables such as LD_PRELOAD must not come from the member.
    let is_setting = |name: &str| {
        ["ETCD_", "REEVE_", "SSL_CERT_"]
            .iter()
            .any(|prefix| name.starts_with(prefix))
    };
    let variables = settings
        .environment
        .iter()
        .filter(|(name, _)| is_setting(name));
    command.env_clear().envs(variables).stdin(Stdio::null());
    if let Some(directory) = &settings.working_directory {
        command.current_dir(directory);
    }
    let output = command.output().map_err(|error| {
        let what = format!(
            "the check runs the server, which must be in the same directory as this tool: {error}"
        );
        Failure::at(&server, what)
    })?;
    let outcome: Outcome = serde_json::from_slice(&output.stdout).map_err(|_| {
        let log = String::from_utf8_lossy(&output.stderr);
        let (status, last) = (output.status, log.lines().last().unwrap_or_default());
        Failure::at(
            &server,
            format!("the rehearsal failed ({status}); is this the same release? {last}"),
        )
    })?;
    match outcome.error {
        Some(error) => Err(Failure::Source(format!("the rehearsal failed: {error}"))),
        None => Ok(outcome),
    }
}
