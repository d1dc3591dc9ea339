//! An oracle for continuous backup. Each seed drives real members, the archiver and the restore through a random series of
//! [incidents](Incident), records the cluster's state between them, and checks these properties:
//!
//! 1. A restore equals the recorded state or is refused.
//! 2. A point within the retention that was restorable stays so, unless files were damaged since.
//! 3. After an incident, the archive catches up with the cluster.
//! 4. After ordinary incidents alone, `status` and `verify` pass, and no restore is refused or needs `--history`. The exception is a
//!    revision that a restored cluster may have written again. The operator runs `backup adopt` after a restore to an earlier point.
//! 5. After ordinary incidents alone, the archive shrinks to the current state once it is adopted and the retention has passed.
//! 6. `status` fails while the backup does not work.

mod incident;
mod model;
mod sharing;
mod site;

use crate::tools::{has_programs, succeeds};
use incident::{Incident, move_volume};
use model::Tally;
use reeve_testing::random::Random;
use reeve_testing::{notice, tier};
use site::Site;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

const INCIDENTS_PER_SEED: usize = 4;

/// Seeds mostly wait for the archiver.
const THREADS: u64 = 6;

/// Every second seed has only ordinary incidents. Otherwise the seed selects the first incident, so that consecutive seeds cover all.
fn incidents(seed: u64, random: &mut Random) -> Vec<Incident> {
    let is_allowed = |incident: &Incident| !seed.is_multiple_of(2) || incident.is_ordinary();
    let allowed: Vec<Incident> = Incident::ALL.into_iter().filter(is_allowed).collect();
    let mut incidents = vec![allowed[seed as usize / 2 % allowed.len()]];
    incidents.extend((1..INCIDENTS_PER_SEED).map(|_| *random.pick(&allowed)));
    incidents
}

/// Returns whether all incidents were ordinary, and the outcomes of the restores.
fn run(seed: u64) -> (bool, Tally) {
    let mut random = Random::new(seed);
    let incidents = incidents(seed, &mut random);
    let has_peers = incidents.contains(&Incident::PausedMember) || random.chance(20, 100);
    let mut site = Site::new(random, &incidents, if has_peers { 3 } else { 1 });
    site.work();
    for incident in &incidents {
        undergo(&mut site, *incident);
    }
    site.finish();
    (!site.model.may_refuse, site.model.tally)
}

fn undergo(site: &mut Site, incident: Incident) {
    site.model.log(format!("{incident:?}"));
    incident.happen(site);
    site.work();
    site.settle();
    site.check_status();
    if site.random.chance(50, 100) {
        site.model.check_any(&site.archive, &mut site.random);
    }
}

/// The clocks skip the rest of each month, and the retention is a few seconds.
#[test]
fn a_year_of_moves_restores_and_a_full_destination_needs_no_choice_and_no_deletion() {
    tier::require!(Release);
    if !has_programs() || crate::fake_clock::library().is_none() {
        return;
    }
    let events = [
        (2, Incident::SecondArchiver),
        (3, Incident::Restore),
        (5, Incident::FullDestination),
        (8, Incident::RestoreInPlace),
        (10, Incident::StagingFailure),
    ];
    let random = Random::with_logged_seed("year");
    let mut site = Site::with_fake_clocks(random, &events.map(|(_, incident)| incident), 1, true);
    for month in 1..=12 {
        site.adopt();
        let mut backup = site.reevectl(&site.members, &["backup", "--keep=2"]);
        backup.arg("--work-dir").arg(site.folder.path());
        succeeds(backup);
        let names = Vec::from_iter(
            site.bucket
                .as_ref()
                .unwrap()
                .state()
                .objects
                .keys()
                .cloned(),
        );
        let backups = names.iter().filter(|name| name.ends_with(".db"));
        assert_eq!(backups.count(), month.min(2), "{names:#?}");
        move_volume(&mut site, 30 * 86_400);
        site.check_status();
        site.model.check_latest(&site.archive);
        for (_, incident) in events.iter().filter(|(at, _)| *at == month) {
            undergo(&mut site, *incident);
        }
    }
    site.finish();
}

#[test]
fn a_restore_of_three_members_under_two_archivers_is_not_a_fork() {
    if !has_programs() {
        return;
    }
    let incidents = [Incident::SecondArchiver, Incident::RestoreInPlace];
    let mut site = Site::new(
        Random::with_logged_seed("three_members_under"),
        &incidents,
        3,
    );
    incidents
        .into_iter()
        .for_each(|incident| undergo(&mut site, incident));
    site.finish();
}

#[test]
fn a_restore_equals_the_model_or_is_refused() {
    if !has_programs() || crate::fake_clock::library().is_none() {
        return;
    }
    let count = tier::size(2, 4, 12);
    let mut tallies = [Tally::default(); 2];
    for (is_ordinary, tally) in run_seeds(count, run) {
        tallies[usize::from(is_ordinary)] += tally;
    }
    let [with_faults, ordinary] = tallies;
    notice(&format!(
        "oracle: {count} seeds; with faults: {with_faults:?}; ordinary: {ordinary:?}"
    ));
    assert!(
        with_faults.equal + ordinary.equal > 0,
        "every restore was refused"
    );
}

fn run_seeds<T: Send + 'static>(count: u64, run: fn(u64) -> T) -> Vec<T> {
    let first = tier::real_time_seed(1);
    let next = AtomicU64::new(first);
    let (results, failed) = (Mutex::new(Vec::new()), Mutex::new(Vec::new()));
    let work = || {
        while let seed = next.fetch_add(1, Ordering::Relaxed)
            && seed < first + count
        {
            let thread = std::thread::Builder::new().name(format!("seed {seed}"));
            match thread.spawn(move || run(seed)).unwrap().join() {
                Ok(result) => results.lock().unwrap().push(result),
                Err(_) => failed.lock().unwrap().push(seed),
            }
        }
    };
    std::thread::scope(|scope| (0..THREADS).for_each(|_| drop(scope.spawn(work))));
    let failed = failed.into_inner().unwrap();
    assert!(
        failed.is_empty(),
        "repeat one seed with REEVE_TIER=quick and REEVE_SEED set to one of {failed:?}"
    );
    results.into_inner().unwrap()
}
