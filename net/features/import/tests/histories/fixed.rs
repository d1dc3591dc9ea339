//! Histories that the import must handle in a particular way.

use std::fs;

use reeve_api::authpb::{Permission, permission::Type};
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::*;
use reeve_import::rollback::roll_back;
use reeve_testing::scheduler;
use reeve_testing::server::Launch;

use crate::cluster::{Cluster, Node, Progress, Stop};
use crate::comparison::{Equal, compare, import_copy};
use crate::contents::Contents;
use crate::release::{self, ALL, Release};
use crate::session::Session;
use crate::wal::WalEnd;

/// Runs `history` on a new cluster of each release. An error is a failure of etcd to produce the history, and gets a second
/// attempt. If Reeve fails, `history` must panic.
fn with_each(releases: &[Release], history: impl Fn(&mut Cluster) -> Progress) {
    let _permit = scheduler::shared();
    if release::are_built("a fixed history") {
        for release in releases {
            let attempt = || history(&mut Cluster::start(*release, Vec::new())?);
            // On a busy machine, etcd can lose its leader.
            attempt().or_else(|_| attempt()).unwrap();
        }
    }
}

/// Runs `history`, and stops the cluster in the state of a crash before the first member's database had any of it.
fn only_in_wal(cluster: &mut Cluster, history: impl FnOnce(&mut Cluster) -> Progress) -> Progress {
    let database = cluster.members[0].launch.folder().join("member/snap/db");
    cluster.stop_all(Stop::Terminate);
    let earlier = fs::read(&database).unwrap();
    cluster.start_all()?;
    history(cluster)?;
    cluster.stop_all(Stop::Kill);
    fs::write(database, earlier).unwrap();
    Ok(())
}

/// Adds a learner, and returns a second one that etcd has rejected.
fn add_two_learners(cluster: &mut Cluster) -> Progress<Node> {
    assert!(cluster.add(Node::new(), true)?.is_none());
    Ok(cluster.add(Node::new(), true)?.expect("too many learners"))
}

#[test]
fn a_rejected_learner_does_not_displace_a_later_voter_with_its_url() {
    with_each(&ALL, |cluster| {
        only_in_wal(cluster, |cluster| {
            let rejected = add_two_learners(cluster)?;
            // etcd derives the ID from the URL and the current second.
            std::thread::sleep(std::time::Duration::from_secs(1));
            assert!(cluster.add(rejected, false)?.is_none());
            cluster.join(2)?;
            cluster.session(0).put("a", 0)?;
            Ok(())
        })?;
        assert_eq!(compare(cluster, 0)?, Equal::AtOnce);
        Ok(())
    });
}

#[test]
fn a_change_that_depends_on_the_learner_limit_is_refused() {
    with_each(&[Release(7)], |cluster| {
        only_in_wal(cluster, |cluster| add_two_learners(cluster).map(drop))?;
        assert_eq!(compare(cluster, 0)?, Equal::AfterRemedy);
        Ok(())
    });
}

#[test]
fn a_learner_that_old_etcd_lists_as_a_voter_stays_a_learner() {
    with_each(&[Release(4)], |cluster| {
        cluster.flags.push("--snapshot-count=1".to_owned());
        cluster.stop_all(Stop::Terminate);
        cluster.start_all()?;
        cluster.add(Node::new(), true)?;
        cluster.update(cluster.members[1].id, Node::new().launch)?;
        (0..3).try_for_each(|_| cluster.session(0).put("a", 0))?;
        cluster.stop_all(Stop::Terminate);
        assert_eq!(compare(cluster, 0)?, Equal::AtOnce);
        Ok(())
    });
}

#[test]
fn a_restore_with_an_older_release_leaves_no_stale_members_or_version() {
    for older in [Release(4), Release(5)] {
        with_each(&[Release(7)], |cluster| {
            let etcd = cluster.members[0].server.as_ref().unwrap();
            etcd.wait_for_etcd_versions();
            cluster.restore(older, "new")?;
            let version = format!("3.{}", older.0);
            let is_set =
                |line: &String| line.contains("cluster version") && line.contains(&version);
            let log = &cluster.members[0].server.as_ref().unwrap().stderr;
            let timeout = std::time::Duration::from_secs(60);
            assert!(
                log.wait(timeout, |lines| lines.iter().any(is_set)),
                "timed out"
            );
            cluster.session(0).put("a", 0)?;
            cluster.stop_all(Stop::Terminate);
            let copy = Launch::under_test();
            import_copy(cluster.members[0].launch.folder(), copy.folder()).unwrap();
            let recorded = fs::read_to_string(copy.folder().join("member/reeve.imported"));
            assert_eq!(recorded.unwrap().trim(), format!("{version}.0"));
            compare(cluster, 0).map(drop)
        });
    }
}

#[test]
fn a_partial_record_at_the_end_of_the_wal_is_dropped() {
    with_each(&[Release(7)], |cluster| {
        cluster.session(0).put("a", 0)?;
        cluster.stop_all(Stop::Kill);
        WalEnd::find(cluster.members[0].launch.folder()).append_partial_record(25);
        compare(cluster, 0).map(drop)
    });
}

#[test]
fn a_nested_put_during_a_nospace_alarm_is_not_applied() {
    let txn = |request| TxnRequest {
        success: vec![RequestOp {
            request: Some(request),
        }],
        ..TxnRequest::default()
    };
    let put = Request::RequestPut(PutRequest {
        key: "a".into(),
        ..PutRequest::default()
    });
    let nested = txn(Request::RequestTxn(txn(put)));
    with_each(&[Release(5), Release(7)], |cluster| {
        only_in_wal(cluster, |cluster| {
            let mut session = cluster.session(0);
            session.set_alarm(AlarmType::Nospace, true)?;
            assert!(session.send(kv_methods::TXN, &nested).is_err());
            Ok(())
        })?;
        compare(cluster, 0).map(drop)
    });
}

#[test]
fn old_etcd_enforces_only_the_alarm_that_changed_last() {
    with_each(&[Release(5), Release(6)], |cluster| {
        only_in_wal(cluster, |cluster| {
            let mut session = cluster.session(0);
            session.set_alarm(AlarmType::Nospace, true)?;
            session.set_alarm(AlarmType::Corrupt, true)?;
            session.set_alarm(AlarmType::Corrupt, false)?;
            assert_eq!(session.put("a", 0).is_ok(), cluster.release == Release(5));
            Ok(())
        })?;
        assert_eq!(compare(cluster, 0)?, Equal::AtOnce);
        Ok(())
    });
}

#[test]
fn a_permission_that_etcd_keeps_despite_a_later_grant_is_not_lost() {
    with_each(&[Release(7)], |cluster| {
        only_in_wal(cluster, |cluster| {
            let mut session = cluster.session(0);
            let name = "red".to_owned();
            session.send(
                auth_methods::ROLE_ADD,
                &AuthRoleAddRequest { name: name.clone() },
            )?;
            for (access, range_end) in [(Type::Read, "z"), (Type::Read, ""), (Type::Write, "")] {
                let request = AuthRoleGrantPermissionRequest {
                    name: name.clone(),
                    perm: Some(Permission {
                        perm_type: access as i32,
                        key: "a".into(),
                        range_end: range_end.into(),
                    }),
                };
                session.send(auth_methods::ROLE_GRANT_PERMISSION, &request)?;
            }
            Ok(())
        })?;
        compare(cluster, 0).map(drop)
    });
}

#[test]
fn a_lease_checkpoint_does_not_outlast_a_renewal() {
    with_each(&[Release(7)], |cluster| {
        let etcd = cluster.members[0].server.as_ref().unwrap();
        etcd.wait_for_etcd_versions();
        let grant = LeaseGrantRequest { id: 1, ttl: 9000 };
        (cluster.session(0)).send(lease_methods::LEASE_GRANT, &grant)?;
        cluster.stop_all(Stop::Terminate);
        let launch = cluster.members[0].launch.clone();
        WalEnd::find(launch.folder()).append_checkpoint(1, 1000);
        cluster.start_all()?;
        assert!(Contents::read(&mut cluster.session(0))?.lease_age > 7000);
        cluster.stop_all(Stop::Terminate);

        let mut reeve = launch.clone().start();
        let renewal = LeaseKeepAliveRequest { id: 1 };
        Session::open(&reeve)
            .stream(lease_methods::LEASE_KEEP_ALIVE, &renewal, |()| false)
            .unwrap();
        reeve.terminate();
        reeve.restart();
        let contents = Contents::read(&mut Session::open(&reeve)).unwrap();
        assert!(contents.lease_age < 1000);
        reeve.terminate();
        roll_back(launch.folder(), None, None).unwrap();
        cluster.start_all()?;
        assert!(Contents::read(&mut cluster.session(0))?.lease_age < 1000);
        Ok(())
    });
}
