//! Tests of a rebuild's decisions, its membership requests and its directory changes.

use super::cluster_client::{Step, change, next_step};
use super::previous_identity::WalState;
use super::*;
use crate::runtime::client::ClientError;
use reeve_engine::wal::Identity;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use tonic::Status;

const OWN: &str = "http://127.0.0.1:2";

fn config(own: &str) -> Config {
    let mut config = Config::default();
    config.member.name = "b".to_owned();
    config.cluster.initial_cluster = format!("a=http://127.0.0.1:1,b={OWN}");
    config.cluster.initial_advertise_peer_urls = vec![Url::parse(own).unwrap()];
    config
}

fn member(id: u64, url: &str) -> MemberRecord {
    MemberRecord {
        peer_urls: vec![url.to_owned()],
        ..MemberRecord::bare(id)
    }
}

/// A voter that has started.
fn voter(id: u64) -> MemberRecord {
    MemberRecord {
        name: format!("m{id}"),
        ..member(id, OWN)
    }
}

/// A learner that has started.
fn learner(id: u64) -> MemberRecord {
    MemberRecord {
        learner: true,
        ..voter(id)
    }
}

/// A learner that has not started.
fn unstarted_learner(id: u64) -> MemberRecord {
    MemberRecord {
        name: String::new(),
        ..learner(id)
    }
}

/// A bootstrap record of member `id` in cluster 7.
fn record(id: u64, rebuilt: Option<Rebuilt>) -> Bootstrap {
    Bootstrap {
        cluster: 7,
        member: id,
        founders: Vec::new(),
        peers: Vec::new(),
        rebuilt,
        begun: true,
    }
}

fn wal_of(member_id: u64) -> WalState {
    WalState::Present(Identity {
        cluster_id: 7,
        member_id,
    })
}

fn previous(
    log: WalState,
    saved: Option<Bootstrap>,
    pending: Option<Bootstrap>,
) -> PreviousIdentity {
    PreviousIdentity {
        log,
        saved,
        pending,
    }
}

#[test]
fn peer_urls_come_from_the_flags_and_the_record() {
    let saved = Bootstrap {
        peers: vec![
            member(1, "http://127.0.0.1:1"),
            member(2, OWN),
            member(3, "http://127.0.0.1:3"),
        ],
        ..record(2, None)
    };
    let known = previous(WalState::Missing, Some(saved), None);
    let urls = peer_urls(&config(OWN), known.peers()).unwrap();
    assert_eq!(
        url_strings(&urls),
        ["http://127.0.0.1:1", "http://127.0.0.1:3"]
    );
    let mut alone = config(OWN);
    alone.cluster.initial_cluster = format!("b={OWN}");
    let refused = peer_urls(&alone, std::iter::empty())
        .unwrap_err()
        .to_string();
    assert!(refused.contains("--initial-cluster"), "{refused}");
}

#[test]
fn the_local_member_is_matched_by_peer_urls() {
    let members = [member(1, "http://127.0.0.1:1"), member(2, OWN)];
    let own = |url: &str, known| {
        find_own(&members, &[url.to_owned()], known)
            .map(|found| found.map(|member| member.id))
            .map_err(|error| error.to_string())
    };
    assert_eq!(own("http://localhost:2", None), Ok(Some(2)));
    assert_eq!(
        own("http://127.0.0.1:9", Some(5)),
        Ok(None),
        "a removed member has no record"
    );
    let moved = own("http://127.0.0.1:9", Some(2)).unwrap_err();
    assert!(moved.contains(OWN), "{moved}");
    let unknown = own("http://127.0.0.1:9", None).unwrap_err();
    assert!(
        unknown.contains("--initial-advertise-peer-urls"),
        "{unknown}"
    );
}

#[test]
fn a_started_replacement_is_not_removed() {
    let own = |member: MemberRecord, known| {
        let members = [member];
        find_own(&members, &[OWN.to_owned()], known)
            .map(|found| found.map(|member| member.id))
            .map_err(|error| error.to_string())
    };
    let refused = own(voter(9), Some(2)).unwrap_err();
    assert!(refused.contains("Nothing was changed"), "{refused}");
    assert_eq!(own(voter(9), Some(9)), Ok(Some(9)));
    assert_eq!(own(voter(9), None), Ok(Some(9)));
    assert_eq!(own(unstarted_learner(9), Some(2)), Ok(Some(9)));
}

#[test]
fn the_previous_id_comes_from_the_wal_or_else_from_the_records() {
    let (saved, planned) = (Some(record(3, None)), Some(record(4, None)));
    let known = |log, saved: &Option<Bootstrap>, pending: &Option<Bootstrap>| {
        previous(log, saved.clone(), pending.clone())
            .known_id(7)
            .map_err(|error| error.to_string())
    };
    assert_eq!(known(wal_of(2), &saved, &planned), Ok(Some(2)));
    assert_eq!(known(WalState::Unreadable, &saved, &planned), Ok(Some(3)));
    assert_eq!(known(WalState::Unreadable, &None, &planned), Ok(Some(4)));
    assert_eq!(known(WalState::Missing, &None, &None), Ok(None));
    let other = previous(wal_of(2), None, None)
        .known_id(8)
        .unwrap_err()
        .to_string();
    assert!(other.contains("cluster 7"), "{other}");
}

#[test]
fn an_id_is_taken_only_if_the_member_never_ran_under_it() {
    let planned = || Some(record(2, Some(Rebuilt::Voter)));
    let unused = Bootstrap {
        begun: false,
        ..record(9, Some(Rebuilt::Voter))
    };
    // The command runs again after the learner was added, with the old data still in place.
    assert!(previous(wal_of(2), Some(record(2, None)), planned()).never_ran_as(9));
    // The data was lost again while the member was catching up.
    assert!(!previous(wal_of(9), Some(record(9, None)), None).never_ran_as(9));
    assert!(!previous(WalState::Unreadable, None, planned()).never_ran_as(9));
    assert!(!previous(WalState::Missing, Some(record(9, None)), None).never_ran_as(9));
    assert!(!previous(WalState::Missing, Some(record(9, None)), planned()).never_ran_as(9));
    // An earlier run failed while it was replacing this ID.
    assert!(!previous(WalState::Missing, None, Some(record(9, None))).never_ran_as(9));
    assert!(previous(WalState::Missing, None, Some(unused.clone())).never_ran_as(9));
    // The disk was replaced, and the old disk may have held a WAL for this ID.
    assert!(!previous(WalState::Missing, None, None).never_ran_as(9));
    // The command runs again on the replacement disk, and finds its plan.
    assert!(previous(WalState::Missing, None, planned()).never_ran_as(9));
    // The rebuild is complete, but the member has not started yet.
    let placed = previous(WalState::Missing, Some(unused), None);
    assert!(placed.never_ran_as(9) && placed.is_rebuilt_as(9));
    assert!(!placed.is_rebuilt_as(8));
}

#[test]
fn only_former_voters_become_voters() {
    let none = || previous(wal_of(2), Some(record(2, None)), None);
    assert_eq!(none().role(Some(&voter(2))), Rebuilt::Voter);
    assert_eq!(none().role(Some(&learner(2))), Rebuilt::Learner);
    assert_eq!(none().role(Some(&unstarted_learner(2))), Rebuilt::Learner);
    // The member was rebuilt, is running as a learner, and may be waiting for promotion.
    for (role, own) in [
        (Rebuilt::Voter, learner(2)),
        (Rebuilt::Voter, unstarted_learner(2)),
        (Rebuilt::Learner, learner(2)),
    ] {
        let rebuilt = previous(WalState::Unreadable, Some(record(2, Some(role))), None);
        assert_eq!(rebuilt.role(Some(&own)), role);
    }
    // An earlier run was interrupted after adding the learner, or after removing the old member.
    for role in [Rebuilt::Voter, Rebuilt::Learner] {
        let interrupted = previous(
            wal_of(2),
            Some(record(2, None)),
            Some(record(2, Some(role))),
        );
        assert_eq!(interrupted.role(Some(&unstarted_learner(9))), role);
        assert_eq!(interrupted.role(None), role);
    }
    // The plan of an abandoned run does not apply to a learner that was added later.
    let stale = previous(
        wal_of(9),
        Some(record(9, None)),
        Some(record(2, Some(Rebuilt::Voter))),
    );
    assert_eq!(stale.role(Some(&learner(9))), Rebuilt::Learner);
}

#[test]
fn a_manually_removed_member_becomes_a_voter_if_its_record_shows_it_was_one() {
    let founder = Bootstrap {
        founders: vec![voter(2)],
        ..record(2, None)
    };
    let role = |saved| previous(wal_of(2), saved, None).role(None);
    assert_eq!(role(Some(founder)), Rebuilt::Voter);
    let joined = Bootstrap {
        peers: vec![unstarted_learner(2)],
        ..record(2, None)
    };
    assert_eq!(role(Some(joined)), Rebuilt::Learner);
    assert_eq!(role(None), Rebuilt::Learner);
}

#[test]
fn the_learner_limit_is_checked_first() {
    let other_learner = MemberRecord {
        learner: true,
        ..member(5, "http://127.0.0.1:5")
    };
    let check = |members: &[MemberRecord], limit| {
        let checked = learners::check_limit(members, Some(members[0].id), limit, || None);
        checked.map_err(|error| error.to_string())
    };
    assert_eq!(check(&[voter(2)], 1), Ok(()));
    assert_eq!(
        check(&[learner(2)], 1),
        Ok(()),
        "the learner being replaced must not count towards the limit"
    );
    assert_eq!(check(&[voter(2), other_learner.clone()], 2), Ok(()));
    let refused = check(&[voter(2), other_learner], 1).unwrap_err();
    assert!(refused.contains("Nothing was changed"), "{refused}");
}

#[test]
fn the_next_step_follows_from_the_member_list() {
    let own = [OWN.to_owned()];
    let next = |members: &[MemberRecord], member_to_remove| {
        next_step(members, &own, member_to_remove).map_err(|error| error.to_string())
    };
    assert_eq!(next(&[voter(2)], Some(2)), Ok(Step::Remove(2)));
    assert_eq!(next(&[], Some(2)), Ok(Step::Add));
    assert_eq!(next(&[unstarted_learner(9)], Some(2)), Ok(Step::Done(9)));
    assert_eq!(next(&[unstarted_learner(9)], None), Ok(Step::Done(9)));
    assert_eq!(next(&[unstarted_learner(9)], Some(9)), Ok(Step::Remove(9)));
    assert!(next(&[voter(9)], Some(2)).is_err());
}

#[test]
fn a_rejection_after_a_lost_response_is_not_final() {
    let refusal = |status: Status| ClientError::Refused(Box::new(status));
    let not_found = || refusal(Status::not_found("member not found"));
    assert!(change(|| Ok(())).is_ok());
    let refused = change(|| Err::<(), _>(not_found())).unwrap_err();
    assert!(refused.is_not_found(), "{refused}");
    let mut attempts = 0;
    let repeated = change(|| {
        attempts += 1;
        match attempts {
            1 => Err::<(), _>(refusal(Status::deadline_exceeded("no answer"))),
            _ => Err(not_found()),
        }
    });
    assert!(repeated.is_ok(), "{repeated:?}");
    assert_eq!(attempts, 2);
    // No response was lost, so the rejection is final.
    let mut attempts = 0;
    let mut first = Some(refusal(Status::unavailable(
        "etcdserver: unhealthy cluster",
    )));
    let refused = change(|| {
        attempts += 1;
        Err::<(), _>(first.take().unwrap_or_else(not_found))
    });
    assert!(refused.unwrap_err().is_not_found());
    assert_eq!(attempts, 2);
}

/// Creates a data directory and a WAL directory with corrupt files.
fn corrupt_directories(folder: &Path) -> (std::path::PathBuf, std::path::PathBuf) {
    let (data, wal) = (folder.join("data"), folder.join("wal"));
    std::fs::create_dir_all(data.join("member")).unwrap();
    std::fs::create_dir_all(wal.join("lost+found")).unwrap();
    std::fs::write(data.join("member/reeve.pages"), b"damaged").unwrap();
    std::fs::write(wal.join("0000000000000001.wal"), b"damaged").unwrap();
    (data, wal)
}

#[test]
fn the_old_data_is_quarantined_and_the_record_is_written() {
    let folder = tempfile::tempdir().unwrap();
    let (data, wal) = corrupt_directories(folder.path());
    let plan = record(2, Some(Rebuilt::Voter));
    let layout = Layout::new(&data, Some(&wal));
    begin(&layout, &plan).unwrap();
    // Nothing has moved yet, and the plan is available to another run.
    assert!(!DataDirectory::is_fresh(&data, Some(&wal)));
    let pending = Bootstrap::prepared(&data.join("member.new")).unwrap();
    assert_eq!(pending.as_ref(), Some(&plan));
    assert!(data.join("member/reeve.pages").exists());
    let bootstrap = Bootstrap {
        begun: false,
        ..record(9, Some(Rebuilt::Voter))
    };
    let quarantined_paths = commit(&layout, plan, 9, Vec::new()).unwrap();
    let content = |path: std::path::PathBuf| std::fs::read(path).unwrap();
    assert_eq!(
        content(quarantined_paths[0].join("0000000000000001.wal")),
        b"damaged"
    );
    assert_eq!(
        content(quarantined_paths[1].join("reeve.pages")),
        b"damaged"
    );
    assert!(DataDirectory::is_fresh(&data, Some(&wal)));
    assert!(wal.join("lost+found").exists() && !data.join("member.new").exists());
    let saved = Bootstrap::load(&data.join("member")).unwrap();
    assert_eq!(saved, Some(bootstrap));
    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&data.join("member")), 0o700);
    assert_eq!(mode(&quarantined_paths[0]), 0o700);
    // An immediate second rebuild must not reuse the names.
    std::fs::write(wal.join("0000000000000001.wal"), b"once more").unwrap();
    begin(&layout, &record(9, None)).unwrap();
    let again = commit(&layout, record(9, None), 10, Vec::new()).unwrap();
    assert!(
        quarantined_paths
            .iter()
            .all(|path| path.exists() && !again.contains(path))
    );
}

#[test]
fn data_that_cannot_be_moved_is_rejected_before_any_change() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    std::fs::create_dir_all(data.join("member")).unwrap();
    // A file blocks the path of the new directory.
    std::fs::write(data.join("member.new"), b"").unwrap();
    let plan = record(2, Some(Rebuilt::Voter));
    let refusal = |data, wal| {
        begin(&Layout::new(data, wal), &plan)
            .unwrap_err()
            .to_string()
    };
    let refused = refusal(&data, None);
    assert!(refused.contains("member.new"), "{refused}");
    // If `member` is a symbolic link, its replacement could end up on a different disk.
    let linked = folder.path().join("linked");
    std::fs::create_dir(&linked).unwrap();
    std::os::unix::fs::symlink(data.join("member"), linked.join("member")).unwrap();
    let refused = refusal(&linked, None);
    assert!(refused.contains("symbolic link"), "{refused}");
    assert!(!linked.join("member.new").exists());
    // The WAL path is not a directory.
    let wal = folder.path().join("wal");
    std::fs::write(&wal, b"").unwrap();
    let refused = refusal(&data, Some(&wal));
    assert!(refused.contains("wal"), "{refused}");
}
