//! Migrates a member in place when Reeve starts on an etcd data directory.
//!
//! The member imports etcd's data and then waits in [`standby`] until a majority of the voters run Reeve; a single-member cluster
//! does not wait. `reeve_import::election` chooses the member whose data the Reeve cluster starts from, and `reeve_import::switch`
//! converts the files. The member that completes the majority normally imports nothing: it sends the end of its Raft log to a
//! member that has already imported its data (`log_transfer`). That member starts as the only voter, and the others are promoted
//! once they have received a snapshot (`joining`).
//!
//! A directory that `etcdutl` has restored and that never ran needs none of this: it becomes a restored member at once.
//!
//! Whatever can fail is tried while etcd can still start: the settings, the listeners and the v2 store in `preflight`, the quota
//! and the disk space in the import, and the membership, the peer connections and the voters' data in `obstacles`. `rehearsal` runs
//! the same steps while etcd is still running.

mod arrivals;
mod bridge;
mod comparison;
mod first_bytes;
mod forward;
mod importing;
mod joining;
mod log_transfer;
mod obstacles;
mod preflight;
mod probe;
mod rehearsal;
mod reminder;
mod setup_error;
mod standby;
mod survey;

pub(super) use joining::JoiningMember;
pub use rehearsal::rehearse;

use crate::config::Config;
use crate::lifecycle::bootstrap::force_new_cluster::markers::{self, Flag, Markers};
use crate::lifecycle::bootstrap::force_new_cluster::{ForceError, Refusal};
use crate::lifecycle::bootstrap::{Bootstrap, RecordError};
use crate::replica::peer::http::PeerClient;
use crate::replica::storage::FatalError;
use crate::runtime::reactor;
use importing::Importer;
use obstacles::{Obstacle, Obstacles};
use reeve_datadir::failure::Failure;
use reeve_datadir::layout::{Kind, Layout};
use reeve_datadir::names::FORCED;
use reeve_import::election::{Imported, Report, Stage, Step};
use reeve_import::switch::{Status, Switch};
use reeve_node::MemberRecord;
use reminder::Reminder;
use setup_error::SetupError;
use standby::Standby;
use std::time::{Duration, Instant};
use survey::Survey;

/// Timeout of a request to a peer.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// The interval between polls of the peers: `STANDBY_INTERVAL` while etcd has a quorum, and `OUTAGE_INTERVAL` while it has none.
const STANDBY_INTERVAL: Duration = Duration::from_millis(500);
const OUTAGE_INTERVAL: Duration = Duration::from_millis(50);

/// While etcd has no quorum, a member waits this long for unreachable peers before it starts an import that one of them may make
/// unnecessary. The network of a new container often fails for the first moments.
const IMPORT_DELAY: Duration = Duration::from_secs(5);

/// Why the migration from etcd failed.
#[derive(Debug, thiserror::Error)]
enum SwitchError {
    #[error(transparent)]
    Files(#[from] Failure),
    #[error(transparent)]
    Setup(#[from] SetupError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(
        "member {0:x} is not a member of the cluster, which already runs Reeve: add it as a new member with an empty data directory"
    )]
    NotMember(u64),
    #[error(
        "member {0:x} has already joined the running Reeve cluster, and this directory dates from before it joined. To restore a \
         snapshot, stop all members first. To replace this member, move its data directory away and run `reeve rebuild`"
    )]
    AlreadyJoined(u64),
    #[error(
        "member {0:x} runs Reeve with data that was not imported from etcd, and joining it would discard this member's data. If it \
         started on an empty or restored data directory, stop it, move that directory away, and start it after the other members serve"
    )]
    NotMigrated(u64),
    #[error(
        "etcd has committed entries that the Reeve cluster lacks (up to index {0}), so both may have accepted writes. Stop etcd on \
         all members, and see \"Two clusters\" in docs/operating/migration-failures.md"
    )]
    Diverged(u64),
    #[error(
        "--force-new-cluster: the other members are serving, and their writes would be lost. Start without the flag"
    )]
    StillServing,
    #[error(
        "--force-new-cluster: member {0:x} has a more recent Raft log, and its writes would be lost. Use the flag on that member"
    )]
    MoreRecentPeer(u64),
    #[error(
        "--force-new-cluster: the other members have a majority, and would form a second cluster. Start without the flag"
    )]
    PeersHaveQuorum,
    #[error(
        "--force-new-cluster: this member has voted for member {0:x}, which is running and could form a second cluster. Start \
         without the flag, or use it on that member"
    )]
    VotedForPeer(u64),
    #[error("{0}. Until then it stays refused, unless you delete member/{FORCED}")]
    Recorded(Box<SwitchError>),
    #[error(transparent)]
    Force(#[from] ForceError),
}

impl From<SwitchError> for FatalError {
    fn from(error: SwitchError) -> Self {
        let reason = format!("cannot import etcd's data directory: {error}");
        match error {
            SwitchError::AlreadyJoined(_) | SwitchError::Diverged(_) => {
                FatalError::NeedsRepair(reason)
            }
            SwitchError::Force(error) => error.into(),
            _ => FatalError::Other(reason),
        }
    }
}

/// Converts etcd's data directory. Blocks until enough of the other members run Reeve.
pub(super) fn from_etcd(config: &Config, layout: Layout) -> Result<(), FatalError> {
    let config = config.clone();
    let outcome = reactor::run_interruptible(move || run(&config, layout))?;
    Ok(outcome.map_err(FatalError::Stopped)??)
}

fn run(config: &Config, layout: Layout) -> Result<(), SwitchError> {
    let _lock = layout.lock()?;
    if !matches!(layout.kind(), Kind::Etcd | Kind::Fenced) {
        // Another process completed the migration while this one waited for the lock.
        return Ok(());
    }
    if Markers::at_start(config.recovery.force_new_cluster, layout.member())?.flag == Flag::Refused
    {
        return Err(ForceError::from(Refusal::RefusedEarlier).into());
    }

    let (client, standby) = preflight::start(config)?;
    crate::info!("found an etcd data directory", "path" => layout.member().display().to_string());
    let mut switch = Switch::open(layout.clone())?;
    preflight::configure(&mut switch, config);
    if layout.kind() == Kind::Etcd && !layout.can_link_database() {
        crate::warn!(preflight::NO_HARD_LINK);
    }
    let restored =
        importing::import_if_restored(config, &mut switch, &client).map_err(SwitchError::from);
    let peers = match restored.and_then(|()| elect(config, &mut switch, &standby, &client)) {
        Ok(peers) => peers,
        Err(error @ SwitchError::Files(_)) => {
            switch.abandon()?;
            return Err(error);
        }
        Err(error @ (SwitchError::StillServing | SwitchError::PeersHaveQuorum)) => {
            let recorded = markers::record_refusal(layout.member());
            switch.discard()?;
            recorded.map_err(ForceError::Unrecorded)?;
            return Err(SwitchError::Recorded(Box::new(error)));
        }
        Err(error) => {
            switch.discard()?;
            return Err(error);
        }
    };
    let bootstrap = Bootstrap {
        cluster: switch.report().cluster,
        member: switch.report().member,
        founders: Vec::new(),
        peers,
        rebuilt: None,
        begun: true,
    };
    bootstrap.save(layout.member())?;
    let kept = switch.install()?;
    let kept: Vec<String> = kept.iter().map(|path| path.display().to_string()).collect();
    crate::info!(
        "switched from etcd; remove its original files when they are no longer needed",
        "original-files" => kept.join(","),
    );
    Ok(())
}

/// Runs the election until this member reaches [`Stage::Seed`] (its data is used) or [`Stage::Joins`] (it joins without data).
/// Returns the members to connect to.
fn elect(
    config: &Config,
    switch: &mut Switch,
    standby: &Standby,
    client: &PeerClient,
) -> Result<Vec<MemberRecord>, SwitchError> {
    let (cluster, own) = (switch.report().cluster, switch.report().member);
    let mut members = switch.status().members();
    let (mut importer, mut reminder) = (Importer::new(client), Reminder::default());
    let mut obstacles = Obstacles::new(client, switch.database_bytes());
    let begun = Instant::now();
    let mut is_checked = false;
    loop {
        let stage = switch.report().stage;
        if stage == Stage::Seed {
            return Ok(switch.status().members());
        }
        let survey = Survey::take(cluster, own, &mut members, client);
        if stage == Stage::Joins {
            return Ok(members);
        }
        if stage == Stage::Ready && !is_checked {
            // A member that joins a running Reeve cluster discards its data, but keeps its settings.
            if survey.reeve.is_empty() {
                preflight::check_data(config, switch, standby)?;
                is_checked = true;
            } else {
                preflight::check_joining(config, switch)?;
            }
        }
        obstacles.observe(switch.status(), &survey);
        if config.recovery.force_new_cluster {
            check_may_force(switch.report(), &survey)?;
            if let Some(peer) = survey.unreported.first() {
                reminder.log_unreported(*peer);
                std::thread::sleep(STANDBY_INTERVAL);
                continue;
            }
        }
        let next = if !survey.reeve.is_empty() {
            check_may_join(switch.status(), &survey)?;
            Some(Step::Enter(Stage::Joins))
        } else if may_have_missed_peer(switch, &survey) && begun.elapsed() < IMPORT_DELAY {
            std::thread::sleep(OUTAGE_INTERVAL);
            continue;
        } else if needs_import(config, switch, &survey)? {
            standby.forward_to(&survey.etcd_client_urls());
            standby.set_unready(Some("importing etcd's data".to_owned()));
            // The voters may compact this member's revision during the import.
            obstacles.compare(switch, &survey)?;
            importing::import(switch)?;
            continue;
        } else if config.recovery.force_new_cluster {
            Some(switch.report().forced_step())
        } else {
            switch.report().next_step(&survey.reports())
        };
        let obstacle = if config.recovery.force_new_cluster {
            None
        } else {
            obstacles.compare_if_imported(switch, &survey)?;
            let checked = obstacles.check(switch.status(), next, &survey, &members);
            checked.err()
        };
        let Some(next) = next.filter(|_| obstacle.is_none()) else {
            wait(switch, standby, &survey, &members, obstacle, &mut reminder);
            continue;
        };
        standby.forward_to(&[]);
        standby.set_unready(Some("the switch is in progress".to_owned()));
        match next {
            Step::Enter(stage) => enter(switch, stage, &survey)?,
            Step::CompleteFrom(source) => importer.complete(switch, source, &survey, &members)?,
        }
        // A member that continues alone must not publish an earlier vote, which could elect a second seed.
        if !config.recovery.force_new_cluster {
            standby.publish(switch);
        }
    }
}

/// Publishes the state of a member that has no step to take, and sleeps until the next poll.
fn wait(
    switch: &Switch,
    standby: &Standby,
    survey: &Survey,
    members: &[MemberRecord],
    obstacle: Option<Obstacle>,
    reminder: &mut Reminder,
) {
    standby.publish(switch);
    let forwarding = standby.forward_to(&survey.etcd_client_urls());
    let is_forwarding = forwarding.has_upstream;
    if let Some(obstacle) = obstacle {
        standby.set_unready(Some(obstacle.to_string()));
        reminder.log_obstacle(&obstacle);
    } else if is_forwarding {
        standby.set_unready(forwarding.unserved);
        reminder.log_forwarding(survey);
    } else {
        let reason = reminder::explain(switch.report(), survey, members);
        standby.set_unready(Some(reason.clone()));
        reminder.log_waiting(&reason, switch.report(), survey);
    }
    std::thread::sleep(if is_forwarding {
        STANDBY_INTERVAL
    } else {
        OUTAGE_INTERVAL
    });
}

/// Whether this member has not started its import, and an unreachable peer could be needed for a majority that runs Reeve.
fn may_have_missed_peer(switch: &Switch, survey: &Survey) -> bool {
    let report = switch.report();
    (report.stage, report.imported) == (Stage::Ready, Imported::Nothing)
        && !survey.errors.is_empty()
        && !survey.etcd_has_quorum()
        && report.next_step(&survey.reports()).is_none()
}

/// Whether this member must import its data before it takes further steps.
fn needs_import(config: &Config, switch: &Switch, survey: &Survey) -> Result<bool, Failure> {
    Ok(match (switch.report().stage, switch.report().imported) {
        (Stage::Ready, Imported::Nothing) => {
            config.recovery.force_new_cluster || !importing::may_skip(switch, survey)?
        }
        // The peer that was to provide the data has gone back to etcd.
        (Stage::Fenced, Imported::Nothing) => survey.etcd_has_quorum(),
        _ => false,
    })
}

/// `--force-new-cluster` discards the data of the other members, so it is refused if one of them is known to have more, or
/// could start a second cluster.
fn check_may_force(own: &Report, survey: &Survey) -> Result<(), SwitchError> {
    if survey.etcd_has_quorum() || !survey.reeve.is_empty() {
        return Err(SwitchError::StillServing);
    }
    let peers = survey.reports();
    if own.can_be_outvoted_by(&peers) {
        return Err(SwitchError::PeersHaveQuorum);
    }
    if let Some(peer) = own.more_recent_peer(&peers) {
        return Err(SwitchError::MoreRecentPeer(peer));
    }
    let followed = peers
        .iter()
        .find(|peer| own.stage == Stage::Follows(peer.member));
    followed.map_or(Ok(()), |peer| Err(SwitchError::VotedForPeer(peer.member)))
}

/// Joining without data is safe only for a member that has never voted or acknowledged an entry in the Reeve cluster, and only if
/// that cluster started from all the entries that this member knows to be committed.
fn check_may_join(status: &Status, survey: &Survey) -> Result<(), SwitchError> {
    let own = status.report.member;
    let records = survey.reeve.iter().flat_map(|(_, members)| members);
    let records: Vec<&MemberRecord> = records.filter(|record| record.id == own).collect();
    if records.is_empty() {
        return Err(SwitchError::NotMember(own));
    }
    let mut origins = survey
        .origins
        .iter()
        .filter_map(|(_, origin)| origin.as_ref());
    if origins.any(|origin| origin.lacks(status.committed)) {
        return Err(SwitchError::Diverged(status.committed.index));
    }
    if records.iter().any(|record| !record.client_urls.is_empty()) {
        return Err(SwitchError::AlreadyJoined(own));
    }
    let foreign = survey.origins.iter().find(|(_, origin)| origin.is_none());
    foreign.map_or(Ok(()), |(peer, _)| Err(SwitchError::NotMigrated(*peer)))
}

fn enter(switch: &mut Switch, stage: Stage, survey: &Survey) -> Result<(), Failure> {
    if stage == Stage::Seed {
        if !switch.status().is_compared && switch.status().members().len() > 1 {
            crate::warn!(
                "the cluster's data could not be compared with that of another etcd member"
            );
        }
        switch.become_seed(&survey.reports())?;
    } else {
        switch.advance(stage)?;
    }
    log_stage(stage);
    Ok(())
}

fn log_stage(stage: Stage) {
    match stage {
        Stage::Ready => {}
        Stage::Fenced => {
            crate::info!("a majority runs Reeve: etcd can no longer start on this data directory")
        }
        Stage::Follows(member) => crate::info!(
            "the cluster continues with another member's data",
            "remote-member-id" => format!("{member:x}"),
        ),
        Stage::Seed => crate::info!(
            "the cluster continues with this member's data; any other members are learners until they have received it"
        ),
        Stage::Joins => crate::info!("joining the Reeve cluster, which will send a snapshot"),
    }
}
