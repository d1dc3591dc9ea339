//! `reeve rehearse`, which `reeveutl migrate --check` runs: the start of a migration on a member's settings, up to the point at
//! which it would fence the directory. etcd may be running.

use super::obstacles::Obstacles;
use super::standby::Standby;
use super::survey::Survey;
use super::{check_may_force, preflight, probe};
use crate::config::{self, Config, RootPassword, Url, is_unset};
use crate::replica::peer::http::PeerClient;
use crate::runtime::log::Level;
use reeve_datadir::failure::Failure;
use reeve_datadir::layout::{Kind, Layout};
use reeve_import::Version;
use reeve_import::access::WiderAccess;
use reeve_import::switch::Switch;
use reeve_import::switch::rehearsal::{MemberPaths, Outcome, Request, Scratch, User};
use rustix::thread::{Gid, Uid};
use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Why a rehearsal could not finish, which says nothing about the migration.
#[derive(Debug, thiserror::Error)]
enum RehearsalError {
    /// The message of the code that validates the flags and loads the files that they name.
    #[error("{0}")]
    Settings(String),
    #[error("this command is internal: run `reeveutl migrate --check`")]
    Usage,
    #[error("cannot run as user {uid}: {error}")]
    User { uid: u32, error: rustix::io::Errno },
    #[error("these flags start no server")]
    NoServer,
    #[error(
        "{path}: {what}. Set TMPDIR to a directory that has free space and that the member's user can enter"
    )]
    Scratch { path: PathBuf, what: String },
}

/// Runs a rehearsal and prints its [`Outcome`]. `arguments` are the [`Request`] and the member's flags. Call it before any thread
/// is started, because only the calling thread changes its user.
#[must_use]
pub fn rehearse(arguments: &[String], environment: &BTreeMap<String, String>) -> ExitCode {
    let mut outcome = Outcome::default();
    outcome.error = run(arguments, environment, &mut outcome)
        .err()
        .map(|error| error.to_string());
    let text = serde_json::to_vec(&outcome).unwrap_or_default();
    let printed = std::io::stdout().write_all(&[&text[..], b"\n"].concat());
    ExitCode::from(u8::from(printed.is_err() || outcome.error.is_some()))
}

fn run(
    arguments: &[String],
    environment: &BTreeMap<String, String>,
    outcome: &mut Outcome,
) -> Result<(), RehearsalError> {
    let (request, flags) = arguments.split_first().ok_or(RehearsalError::Usage)?;
    let request: Request = serde_json::from_str(request).map_err(|_| RehearsalError::Usage)?;
    if let Some(user) = &request.user {
        become_user(user).map_err(|error| RehearsalError::User {
            uid: user.uid,
            error,
        })?;
    }
    let mut loaded = match config::load(flags, environment) {
        Ok(config::Outcome::Run(loaded)) => loaded,
        Ok(config::Outcome::Print { .. }) => return Err(RehearsalError::NoServer),
        Err(error) => {
            let text = error.to_string();
            let reason = text.lines().next().unwrap_or_default();
            let blocker = format!("Reeve rejects the settings: {reason}");
            outcome.blockers.push(blocker);
            return Ok(());
        }
    };
    for notice in &loaded.notices {
        if notice.level >= Level::Warn {
            let values = notice.fields.iter().map(|(_, value)| format!("; {value}"));
            let warning = notice.message.clone() + &values.collect::<String>();
            outcome.warnings.push(warning);
        }
    }
    override_settings(&request, &mut loaded.config, outcome)?;
    let config = &loaded.config;
    outcome.member = Some(paths(config));
    outcome.quota_bytes = config.quota_bytes();
    let Some(scratch) = request.scratch else {
        return Ok(());
    };
    let directory = scratch.directory.clone();
    match try_start(config, environment, scratch, outcome) {
        Err(Failure::At { path, what }) if path.starts_with(directory) => {
            return Err(RehearsalError::Scratch { path, what });
        }
        result => outcome
            .blockers
            .extend(result.err().map(|error| error.to_string())),
    }
    Ok(())
}

/// Applies the check's own flags, and warns if the member would start with other values.
fn override_settings(
    request: &Request,
    config: &mut Config,
    outcome: &mut Outcome,
) -> Result<(), RehearsalError> {
    let mut warn = |flag: &str, value: &dyn std::fmt::Display| {
        let what = format!(
            "the check assumed --{flag}={value}: add it to the member's settings before you migrate"
        );
        outcome.warnings.push(what);
    };
    if let Some(bytes) = request.quota_backend_bytes
        && bytes != config.storage.quota_backend_bytes
    {
        config.storage.quota_backend_bytes = bytes;
        warn("quota-backend-bytes", &bytes);
    }
    if let Some(names) = &request.accept_wider_access {
        let accepted = WiderAccess::parse_list(names).map_err(RehearsalError::Settings)?;
        if accepted != config.migration.accepted_access {
            config.migration.accepted_access = accepted;
            warn("accept-wider-access", names);
        }
    }
    Ok(())
}

fn become_user(user: &User) -> rustix::io::Result<()> {
    let (uid, gid) = (Uid::from_raw(user.uid), Gid::from_raw(user.gid));
    let groups: Vec<Gid> = user.groups.iter().copied().map(Gid::from_raw).collect();
    rustix::thread::set_thread_groups(&groups)?;
    rustix::thread::set_thread_res_gid(gid, gid, gid)?;
    rustix::thread::set_thread_res_uid(uid, uid, uid)
}

fn paths(config: &Config) -> MemberPaths {
    let absolute = |path: &Path| std::path::absolute(path).unwrap_or(path.to_owned());
    let if_set = |path: &PathBuf| (!is_unset(path)).then(|| absolute(path));
    let (data_dir, tls) = (
        absolute(&config.data_directory()),
        &config.client_transport_security,
    );
    let as_client = if_set(&tls.client_cert_file).zip(if_set(&tls.client_key_file));
    let urls = config.cluster.advertise_client_urls.iter();
    MemberPaths {
        wal_dir: Layout::new(&data_dir, if_set(&config.member.wal_dir).as_deref()).etcd_wal(),
        data_dir,
        client_urls: urls.map(Url::to_string).collect(),
        ca_file: if_set(&tls.trusted_ca_file),
        identity: as_client.or(if_set(&tls.cert_file).zip(if_set(&tls.key_file))),
    }
}

/// The settings with ports that the kernel chooses, because etcd still listens on the real ones.
fn with_free_ports(config: &Config) -> Config {
    let mut config = config.clone();
    for urls in [
        &mut config.listeners.listen_client_urls,
        &mut config.listeners.listen_client_http_urls,
        &mut config.listeners.listen_metrics_urls,
        &mut config.listeners.listen_peer_urls,
    ] {
        urls.retain(|url| !url.is_unix());
        urls.iter_mut().for_each(|url| url.port = Some(0));
    }
    config
}

/// The error is a blocker after which the rehearsal cannot go on.
fn try_start(
    config: &Config,
    environment: &BTreeMap<String, String>,
    scratch: Scratch,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let refused = |error: &dyn std::fmt::Display| Failure::Source(error.to_string());
    let wal = Some(&*config.member.wal_dir).filter(|path| !is_unset(path));
    let layout = Layout::new(&config.data_directory(), wal);
    if !config.migration.import_etcd {
        return Err(refused(&"--import-etcd=false refuses etcd's data"));
    }

    let state = layout.inspect();
    state.start(true)?;
    if state.kind() != Kind::Etcd {
        let what = "this is not a data directory on which etcd can start";
        return Err(Failure::at(layout.member(), what));
    }
    drop(layout.lock()?);

    config
        .check_restrictions()
        .map_err(|error| refused(&error))?;
    config
        .storage
        .io
        .chosen()
        .map_err(|error| refused(&error))?;
    RootPassword::from_environment(environment).map_err(|error| refused(&error))?;
    if config.member.memory_mlock {
        let what = "--memory-mlock was not tried: the server needs CAP_IPC_LOCK or an unlimited RLIMIT_MEMLOCK";
        outcome.warnings.push(what.to_owned());
    }
    outcome.warnings.extend(check_log_outputs(config));
    check_installer(config, environment, outcome);

    let (client, standby) =
        preflight::start(&with_free_ports(config)).map_err(|error| refused(&error))?;
    if !layout.can_link_database() {
        outcome.warnings.push(preflight::NO_HARD_LINK.to_owned());
    }

    let is_running = scratch.snapshot.is_some();
    let mut switch = Switch::open_for_rehearsal(layout, scratch)?;
    preflight::configure(&mut switch, config);
    outcome.database_bytes = switch.database_bytes();
    warn_about_release(config, &switch, outcome);

    let v2 = preflight::check_data(config, &mut switch, &standby);
    check_peers(config, &switch, &client, &standby, is_running, outcome);
    let v2 = v2?;
    if config.api.enable_v2 && switch.has_authentication() {
        let what = "v3 authentication is enabled, so v2 clients will need the password of a v3 user with permissions below \
                    /_etcd/v2/";
        outcome.warnings.push(what.to_owned());
    }

    let imported = switch.import(&mut |_| {});
    if imported.is_err() && v2.nodes > 0 {
        let what = "etcd's v2 store has keys. They count towards the size, and v3 ranges and watches over / will include them";
        outcome.warnings.push(what.to_owned());
    }
    outcome.warnings.extend(imported?.warnings);
    let (replayed, used) = switch.complete_rehearsal()?;
    outcome.warnings.extend(replayed.warnings);
    outcome.imported_bytes = Some(used);
    Ok(())
}

/// Warns about the differences between Reeve and the etcd release that wrote the data.
fn warn_about_release(config: &Config, switch: &Switch, outcome: &mut Outcome) {
    let release = switch.etcd_release();
    if release.is_some_and(|release| config.compacts_unlike(release)) {
        let what = "this etcd version ignores the key auto-compaction-retention without auto-compaction-mode, but Reeve will compact \
                    periodically. Remove the key if you need the whole history";
        outcome.warnings.push(what.to_owned());
    }

    let unknown = release.map(|release| config.settings_unknown_to(release).join(", "));
    if let Some(names) = unknown.filter(|names| !names.is_empty()) {
        outcome.warnings.push(format!(
            "this etcd version, or its early patch releases, ignores these settings, but Reeve will apply them: {names}"
        ));
    }

    if switch.has_authentication() && release.is_some_and(|release| release < Version::NEWEST) {
        let what = "as in etcd 3.7, compaction will need the root role, and member list, status and lease requests will need \
                    credentials. Early patch releases of this etcd version allow them without. Patroni needs release 4.0.8 or 4.1.1, \
                    and RabbitMQ 4.2.5 is locked out";
        outcome.warnings.push(what.to_owned());
    }
}

/// Reports the installers that can be recognized by their settings.
fn check_installer(config: &Config, environment: &BTreeMap<String, String>, outcome: &mut Outcome) {
    if environment.get("ETCD_ON_K8S").is_some_and(|on| on == "yes") {
        let what = "Bitnami's Helm chart is not supported, because its probes and hooks run scripts that Reeve's image lacks. Restore \
                    a snapshot into Reeve's chart instead";
        outcome.blockers.push(what.to_owned());
    }
    if config.cluster.initial_cluster_token == "k8s_etcd" {
        let what = "kubespray's next run would install etcd again, which cannot start on Reeve's data: skip its etcd tasks from now on";
        outcome.warnings.push(what.to_owned());
    }
}

/// These are not blockers, because the check may run without the member's log volume.
fn check_log_outputs(config: &Config) -> impl Iterator<Item = String> {
    let names = config.logging.log_outputs.iter().map(String::as_str);
    let files =
        names.filter(|name| !matches!(*name, "default" | "stderr" | "stdout" | "systemd/journal"));
    files.filter_map(|name| {
        let file = Path::new(".").join(name.strip_prefix("file://").unwrap_or(name));
        let path = if file.exists() { &file } else { file.parent()? };
        let error = rustix::fs::access(path, rustix::fs::Access::WRITE_OK).err()?;
        Some(format!(
            "Reeve will not start unless it can write the log file {name}: {error}"
        ))
    })
}

/// Reports what would keep this member in standby, or cost etcd its quorum before Reeve has one.
fn check_peers(
    config: &Config,
    switch: &Switch,
    client: &PeerClient,
    standby: &Standby,
    is_running: bool,
    outcome: &mut Outcome,
) {
    let (status, own) = (switch.status(), switch.report().member);
    let mut members = status.members();
    outcome.voters = members.iter().filter(|member| !member.learner).count();
    if members.len() == 1 {
        return;
    }
    // No member has the ID 0, so this also asks the etcd that Reeve will replace.
    let mut survey = Survey::take(switch.report().cluster, 0, &mut members, client);
    let mut obstacles = Obstacles::new(client, switch.database_bytes());
    obstacles.observe(status, &survey);
    if survey.reeve.is_empty() {
        let uncompared = obstacles.comparison.collect(status, &survey);
        outcome.warnings.extend(uncompared);
        let checked = obstacles.check(status, None, &survey, &members);
        outcome
            .blockers
            .extend(checked.err().map(|error| error.to_string()));
    }
    for member in status.members() {
        let name = format!("member {:x} ({})", member.id, member.name);
        let (mut lists, urls) = (survey.etcd.iter().chain(&survey.reeve), &member.peer_urls);
        let responds =
            lists.any(|(id, _)| *id == member.id) || survey.in_standby().any(|id| id == member.id);
        if responds && probe::leads_to_http_proxy(client, &member) {
            outcome.blockers.push(format!(
                "the peer URL {} of {name} leads to an HTTP reverse proxy, which cannot carry Reeve's peer protocol. Make the \
                 proxy forward TCP, or change the URL with `etcdctl member update`",
                urls.join(",")
            ));
        } else if !responds && member.id != own {
            let what = format!("{name} does not respond at [{}]", urls.join(","));
            if member.learner || !is_running {
                outcome.warnings.push(what);
            } else {
                outcome.unreachable_voters.push(format!(
                    "{what}. The switch needs connections to every voter: start or remove the member, or let this host reach it"
                ));
            }
        } else if !responds && is_running && !survey.etcd.is_empty() {
            // Not a blocker, because some networks only keep a host from reaching its own address.
            outcome.warnings.push(format!(
                "this member does not respond at its own peer URL [{}]. If the other members cannot reach it either, they may not be \
                 ready during the switch: fix the network, or change the URL with `etcdctl member update`",
                urls.join(",")
            ));
        }
    }
    survey.etcd.retain(|(id, _)| *id != own);
    if config.recovery.force_new_cluster
        && let Err(error) = check_may_force(switch.report(), &survey)
    {
        outcome.blockers.push(error.to_string());
    }
    if survey.etcd_has_quorum() {
        let urls = survey.etcd_client_urls();
        let unserved = if urls.is_empty() {
            Some(super::reminder::explain(switch.report(), &survey, &members))
        } else {
            standby.forward_to(&urls).unserved
        };
        let warn = |reason| {
            format!("until a majority runs Reeve, this member will not be ready: {reason}")
        };
        outcome.warnings.extend(unserved.map(warn));
    }
}
