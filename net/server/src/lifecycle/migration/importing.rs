//! Runs the two parts of an import, and decides whether a member can leave the import to a peer.

use super::OUTAGE_INTERVAL;
use super::log_transfer::{self, TransferError};
use super::preflight;
use super::survey::Survey;
use crate::config::Config;
use crate::replica::peer::http::PeerClient;
use reeve_datadir::failure::Failure;
use reeve_import::election::{Imported, Stage, Step};
use reeve_import::etcd::Replayed;
use reeve_import::switch::Switch;
use reeve_import::switch::size::is_near_quota;
use reeve_node::MemberRecord;
use std::time::{Duration, Instant};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// After this many interrupted log transfers, the member leaves the import to the peer that has the log.
const MAX_TRANSFERS: u32 = 5;

const SLOW_SWITCH: &str =
    "cannot use the data that was imported earlier; writes pause for a whole import";

/// Whether this member can fence its directory without an import. That is the case if it completes a majority in which a peer can
/// provide the data.
pub(super) fn may_skip(switch: &Switch, survey: &Survey) -> Result<bool, Failure> {
    let (own, peers) = (switch.report(), survey.reports());
    if own.next_step(&peers) != Some(Step::Enter(Stage::Fenced)) {
        return Ok(false);
    }
    let mut obstacle = None;
    // The election may choose any import. Earlier releases report no hash.
    let mut voters = survey.standby.iter().filter(|peer| peer.report.is_voter());
    let has_uncompared = voters.any(|peer| peer.hash.is_some() && !peer.is_compared);
    for peer in peers.iter().filter(|peer| peer.is_voter()) {
        let has_log = peer.position >= own.position;
        let can_provide = match (peer.stage, peer.imported) {
            (Stage::Follows(_) | Stage::Seed, _) => true,
            (_, Imported::Nothing) => false,
            (_, Imported::Complete) => {
                if !has_log {
                    obstacle = Some("that data is final, and etcd has accepted writes since");
                }
                has_log
            }
            (_, Imported::Committed(_)) if has_uncompared => {
                obstacle = Some("that data could not be compared with another voter's");
                false
            }
            (_, Imported::Committed(index)) => {
                let is_purged = !has_log && switch.log().is_purged_after(index)?;
                if is_purged {
                    obstacle = Some("etcd has purged the WAL entries that follow that data");
                }
                !is_purged
            }
        };
        if can_provide && switch.is_expected_to_fit(&survey.standby) {
            return Ok(true);
        } else if can_provide {
            obstacle = Some(
                "the disk space or the quota is low, so the import must check that the data fits",
            );
        }
    }
    if let Some(reason) = obstacle {
        crate::warn!(SLOW_SWITCH, "reason" => reason);
    }
    Ok(false)
}

/// A callback that logs the progress of an import, given the size of each record.
fn log_progress(total: u64) -> impl FnMut(u64) {
    let mut done = 0;
    let mut logged = None::<Instant>;
    move |bytes: u64| {
        done += bytes;
        if logged.is_none_or(|logged| logged.elapsed() >= PROGRESS_INTERVAL) {
            logged = Some(Instant::now());
            crate::info!("importing etcd's data", "imported-bytes" => done, "database-bytes" => total);
        }
    }
}

/// Imports a directory that `etcdutl` has restored, unless its peers have gone on under etcd and expect it in their migration.
pub(super) fn import_if_restored(
    config: &Config,
    switch: &mut Switch,
    client: &PeerClient,
) -> Result<(), Failure> {
    if !switch.is_unused_restore() {
        return Ok(());
    }
    let own = switch.report();
    let survey = Survey::take(
        own.cluster,
        own.member,
        &mut switch.status().members(),
        client,
    );
    if survey.has_etcd_log_that_awaits(own.member) {
        return Ok(());
    }
    preflight::check_restore(config, switch)?;
    let revision = switch.import_restore(&mut log_progress(switch.database_bytes()))?;
    crate::info!("imported a restored snapshot", "revision" => revision);
    Ok(())
}

/// Imports etcd's database and the committed part of its WAL.
pub(super) fn import(switch: &mut Switch) -> Result<(), Failure> {
    let begun = Instant::now();
    let replayed = switch.import(&mut log_progress(switch.database_bytes()))?;
    log_replay("imported etcd's data", switch, &replayed, begun);
    let (used, quota) = (switch.status().imported_bytes(), switch.quota_bytes);
    if is_near_quota(used, quota) {
        crate::warn!(
            "the imported data almost reaches the space quota; raise --quota-backend-bytes before you replace the next member",
            "in-use-bytes" => used,
            "quota-size-bytes" => quota,
        );
    }
    Ok(())
}

/// Completes this member's import with the rest of a Raft log.
pub(super) struct Importer<'a> {
    client: &'a PeerClient,
    failed_transfers: u32,
}

impl<'a> Importer<'a> {
    pub(super) fn new(client: &'a PeerClient) -> Self {
        Importer {
            client,
            failed_transfers: 0,
        }
    }

    /// Takes the step [`Step::CompleteFrom`]. If the log of a peer cannot be used, that is not an error: the election then repeats
    /// the step or assigns it to another member. If the cause is a difference in the data, the import has recorded a dispute, and
    /// that member needs the confirmation of a majority.
    pub(super) fn complete(
        &mut self,
        switch: &mut Switch,
        source: u64,
        survey: &Survey,
        members: &[MemberRecord],
    ) -> Result<(), Failure> {
        const APPLIED: &str = "applied the rest of etcd's log";
        if switch.report().imported == Imported::Nothing {
            return import(switch);
        }
        let begun = Instant::now();
        let mut standby = survey.standby.iter();
        let peer = standby.find(|peer| peer.report.member == source);
        let (Some(peer), Imported::Committed(index)) = (peer, switch.report().imported) else {
            let replayed = switch.complete(None)?;
            log_replay(APPLIED, switch, &replayed, begun);
            return Ok(());
        };
        let record = members.iter().find(|member| member.id == source);
        let urls = record.map_or(&[][..], |record| &record.peer_urls);
        let remote = format!("{source:x}");
        let reason = match log_transfer::fetch(self.client, urls, peer, index) {
            Ok((suffix, bytes)) => {
                crate::info!(
                    "received the rest of etcd's log",
                    "remote-member-id" => remote,
                    "bytes" => bytes as u64,
                    "took" => begun.elapsed(),
                );
                let begun = Instant::now();
                match switch.complete(Some((peer, suffix))) {
                    Ok(replayed) => {
                        log_replay(APPLIED, switch, &replayed, begun);
                        return Ok(());
                    }
                    Err(error) => error.to_string(),
                }
            }
            Err(TransferError::Interrupted(error)) if self.failed_transfers + 1 < MAX_TRANSFERS => {
                self.failed_transfers += 1;
                crate::warn!(
                    "failed to receive the rest of etcd's log; retrying",
                    "remote-member-id" => remote,
                    "error" => error,
                );
                std::thread::sleep(OUTAGE_INTERVAL);
                return Ok(());
            }
            Err(error) => error.to_string(),
        };
        crate::warn!(SLOW_SWITCH, "reason" => reason);
        switch.discard_import()
    }
}

fn log_replay(message: &str, switch: &Switch, replayed: &Replayed, begun: Instant) {
    for warning in &replayed.warnings {
        crate::warn!(warning);
    }
    let report = switch.report();
    crate::info!(
        message,
        "cluster-id" => format!("{:x}", report.cluster),
        "local-member-id" => format!("{:x}", report.member),
        "revision" => replayed.revision,
        "wal-requests" => replayed.requests as u64,
        "last-index" => report.position.index,
        "took" => begun.elapsed(),
    );
}
