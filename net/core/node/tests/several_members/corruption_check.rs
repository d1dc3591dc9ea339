//! The corruption check: members that agree keep running, and a diverged member is reported and fenced (it stops itself).

use super::{Cluster, write_until_log_is_truncated};
use bytes::Bytes;
use reeve_engine::command::{ALARM_FORMAT, Body, COMMAND_FORMAT, Compact, LeaseGrant, LeaseRevoke};
use reeve_node::Node;
use reeve_raft::{ChangeKind, MemberId};
use std::collections::BTreeSet;
use xxhash_rust::xxh3::xxh3_64;

fn differing_members<D: reeve_engine::disk::Disk>(node: &Node<D>) -> Vec<MemberId> {
    node.differing_members().collect()
}

#[test]
fn members_that_agree_raise_no_alarm() {
    let mut cluster = Cluster::new(3, 1, 16);
    let leader = cluster.leader().unwrap();
    let follower = cluster.follower();
    cluster.change(ChangeKind::AddLearner, 4);
    cluster.propose(leader, &Body::LeaseGrant(LeaseGrant { id: 9, ttl: 50 }));
    cluster.put(follower, b"a", b"1");
    cluster.put(leader, b"a", b"2");
    cluster.propose(
        leader,
        &Body::LeaseRevoke(LeaseRevoke {
            id: 9,
            expired_in_term: 0,
        }),
    );
    cluster.propose(
        leader,
        &Body::Compact(Compact {
            revision: 2,
            ..Compact::default()
        }),
    );
    cluster.settle();
    // One member has to catch up from a snapshot, and another restarts from its own disk.
    cluster.partitioned.insert(follower);
    write_until_log_is_truncated(&mut cluster, leader);
    cluster.partitioned.clear();
    cluster.restart(4);
    for _ in 0..100 {
        cluster.tick();
    }
    let leader = cluster.leader().unwrap();
    cluster.put(leader, b"a", b"3");
    for _ in 0..100 {
        cluster.tick();
    }
    let log_lines = cluster
        .reports
        .iter()
        .filter(|line| line.contains("installed a snapshot"));
    assert!(log_lines.count() >= 1, "{:?}", cluster.reports);
    assert_eq!(cluster.notices, Vec::<String>::new());
    let state = cluster.node(leader).state();
    for (id, member) in &cluster.members {
        assert_eq!(differing_members(&member.node), [], "{id}");
        assert_eq!(member.node.state(), state, "{id}");
    }
}

/// A cluster in which a follower's responses to the corruption check are lost. Also returns the leader and that follower.
fn cluster_with_silent_follower() -> (Cluster, MemberId, MemberId) {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    agree_on_format(&mut cluster);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    cluster.drop_filters.insert((follower, DIGEST_RESPONSE));
    (cluster, leader, follower)
}

#[test]
fn a_digest_that_starts_at_another_index_raises_the_alarm() {
    let (mut cluster, leader, follower) = cluster_with_silent_follower();
    for _ in 0..100 {
        let state = cluster.node(leader).state();
        let numbers = [state.applied_index, 3, state.digest.value ^ 1];
        let response = encode_node_message(DIGEST_RESPONSE, &numbers);
        let node = cluster.node(leader);
        node.step_node_message(follower, &response).unwrap();
        cluster.tick();
    }
    let alarms = cluster.node(leader).alarms().iter();
    assert_eq!(
        Vec::from_iter(alarms.map(|(alarm, _)| alarm.member)),
        [follower]
    );
}

#[test]
fn a_running_member_that_keeps_missing_the_check_is_reported_once() {
    let (mut cluster, _, follower) = cluster_with_silent_follower();
    for _ in 0..1000 {
        cluster.tick();
    }
    let expected = format!("member {follower:x} has not reported its digest");
    let notices = &cluster.notices;
    assert!(
        notices.len() == 1 && notices[0].starts_with(&expected),
        "{notices:?}"
    );
}

/// Publishes every member's command format, and waits until the cluster version is raised.
fn agree_on_format(cluster: &mut Cluster) {
    for id in cluster.voters.clone() {
        cluster.publish(id, COMMAND_FORMAT);
    }
    cluster.wait_until(|cluster| {
        let mut members = cluster.members.values();
        members.all(|member| member.node.agreed_format() >= ALARM_FORMAT)
    });
}

/// Encodes a node message of `kind` whose body consists of `numbers`.
fn encode_node_message(kind: u8, numbers: &[u64]) -> Bytes {
    let mut bytes = vec![1, kind, 0, 0];
    bytes.extend(numbers.iter().flat_map(|number| number.to_le_bytes()));
    bytes.extend_from_slice(&xxh3_64(&bytes).to_le_bytes());
    bytes.into()
}

/// The node message kind of a digest response.
const DIGEST_RESPONSE: u8 = 33;
/// The node message kind of a report.
const REPORT: u8 = 35;

#[test]
fn a_false_report_fences_no_member() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let leader = cluster.leader().unwrap();
    cluster.put(leader, b"a", b"1");
    let index = cluster.node(leader).state().applied_index;
    let voters = cluster.voters.clone();
    for &reported in voters.iter().filter(|id| **id != leader) {
        let others: Vec<u64> = voters
            .iter()
            .copied()
            .filter(|id| *id != reported)
            .collect();
        // The index and the digest's `since` field are correct, but the digest's value is not.
        let mut numbers = vec![index, 0, 0xbad, others.len() as u64];
        numbers.extend(others);
        numbers.push(reported);
        let node_message = encode_node_message(REPORT, &numbers);
        for _ in 0..2 {
            cluster
                .node(reported)
                .step_node_message(leader, &node_message)
                .unwrap();
        }
    }
    for _ in 0..50 {
        cluster.tick();
    }
    let contradicted = format!("member {leader:x} reported that this member differs");
    let log_lines = cluster.notices.iter();
    let log_lines = log_lines.filter(|line| line.starts_with(&contradicted));
    assert_eq!(log_lines.count(), 2, "{:?}", cluster.notices);
    cluster.put(leader, b"a", b"2");
}

#[test]
fn a_report_without_a_majority_or_from_a_follower_is_ignored() {
    let mut cluster = Cluster::new(5, 0, 1 << 20);
    let leader = cluster.leader().unwrap();
    let follower = cluster.follower();
    let index = cluster.node(leader).state().applied_index;
    let voters = cluster.voters.iter().copied();
    let others: Vec<u64> = voters.filter(|id| *id != follower).collect();
    let report_with = |agreeing: &[u64]| {
        let mut numbers = vec![index, 0, 0xbad, agreeing.len() as u64];
        numbers.extend_from_slice(agreeing);
        numbers.push(follower);
        encode_node_message(REPORT, &numbers)
    };
    // Reports that must be ignored: one lists only two of five members but repeats them, one lists non-members, one lists a member
    // as both agreeing and diverged, and one is valid but comes from a follower.
    let too_few = report_with(&[others[0], others[1], others[1], others[0]]);
    let non_members = report_with(&[others[0], 77, 78, 79]);
    let contradiction = report_with(&[others[0], others[1], follower]);
    let from_follower = report_with(&others);
    for node_message in [too_few, non_members, contradiction] {
        cluster
            .node(follower)
            .step_node_message(leader, &node_message)
            .unwrap();
    }
    let other = *others.iter().find(|id| **id != leader).unwrap();
    let node = cluster.node(follower);
    node.step_node_message(other, &from_follower).unwrap();
    for _ in 0..50 {
        cluster.tick();
    }
    assert_eq!(cluster.notices, Vec::<String>::new());
    for id in 1..=5 {
        assert_eq!(differing_members(cluster.node(id)), [], "{id}");
    }
}

#[test]
fn the_next_leader_raises_the_alarm_for_a_reported_member() {
    let mut cluster = Cluster::new(5, 0, 1 << 20);
    agree_on_format(&mut cluster);
    let leader = cluster.leader().unwrap();
    let named = cluster.follower();
    let state = cluster.node(leader).state();
    let agreeing: Vec<u64> = (1..=5).filter(|id| *id != named).collect();
    let mut numbers = vec![state.applied_index, state.digest.since, state.digest.value];
    numbers.push(agreeing.len() as u64);
    numbers.extend_from_slice(&agreeing);
    numbers.push(named);
    let report_message = encode_node_message(REPORT, &numbers);
    let recipients: Vec<u64> = agreeing.into_iter().filter(|id| *id != leader).collect();
    for id in &recipients {
        cluster
            .node(*id)
            .step_node_message(leader, &report_message)
            .unwrap();
    }
    // Partition both the leader that found the divergence and the diverged member.
    cluster.partitioned.extend([leader, named]);
    cluster.wait_until(|cluster| {
        recipients.iter().all(|id| {
            let alarms = cluster.members[id].node.alarms().iter();
            alarms.map(|(alarm, _)| alarm.member).eq([named])
        })
    });
    let next = cluster.leader().unwrap();
    cluster.put(next, b"after", b"v");
}

/// Tests in which a planted bug makes a member diverge.
mod planted {
    use super::*;
    use reeve_engine::alarms::{Alarm, AlarmCause, CORRUPT, NOSPACE};
    use reeve_engine::apply::Applied;
    use reeve_engine::command::{AlarmChange, Put, Refusal};
    use reeve_node::Planted;

    /// A cluster in which one member skips some entries. The members have not published their command formats.
    fn cluster(voters: u64, defective: impl Fn(&Cluster) -> MemberId) -> (Cluster, MemberId) {
        plant_bug(Cluster::new(voters, 0, 1 << 20), defective)
    }

    /// Like `cluster`, but the cluster version is first raised to this release's.
    fn agreed_cluster(voters: u64) -> (Cluster, MemberId) {
        let mut cluster = Cluster::new(voters, 0, 1 << 20);
        agree_on_format(&mut cluster);
        plant_bug(cluster, Cluster::follower)
    }

    fn plant_bug(
        mut cluster: Cluster,
        defective: impl Fn(&Cluster) -> MemberId,
    ) -> (Cluster, MemberId) {
        let defective = defective(&cluster);
        let planted = Planted::named("entry-lost").unwrap();
        cluster.planted.insert(defective, planted);
        cluster.restart(defective);
        cluster.wait_until(|cluster| cluster.leader().is_some());
        (cluster, defective)
    }

    fn write(cluster: &mut Cluster) {
        let leader = cluster.leader().unwrap();
        for number in 0..20_u8 {
            cluster.put(leader, &[b'k', number], b"v");
        }
    }

    #[test]
    fn a_diverged_follower_is_reported_to_all_and_stops() {
        let (mut cluster, defective) = cluster(3, Cluster::follower);
        cluster.may_fail = Some(defective);
        let leader = cluster.leader().unwrap();
        write(&mut cluster);
        cluster.wait_until(|cluster| cluster.dead.contains(&defective));
        let named = format!("member {defective:x} differs from the majority of the members");
        let log_lines = cluster
            .notices
            .iter()
            .filter(|line| line.starts_with(&named));
        assert_eq!(log_lines.count(), 2, "{:?}", cluster.notices);
        cluster.put(leader, b"after", b"v");
        for (id, member) in &cluster.members {
            if *id != defective {
                assert_eq!(differing_members(&member.node), [defective], "{id}");
            }
        }
        // Removing the member clears the report.
        cluster.change(ChangeKind::Remove, defective);
        cluster.tick();
        assert_eq!(differing_members(cluster.node(leader)), []);
    }

    #[test]
    fn a_diverged_leader_stops_and_another_takes_over() {
        let (mut cluster, defective) = cluster(3, |cluster| cluster.leader().unwrap());
        // The defective member lost leadership when it restarted, so transfer leadership back to it.
        for _ in 0..100 {
            match cluster.leader() {
                Some(leader) if leader == defective => break,
                // The transfer may need several attempts while the member catches up.
                Some(leader) => drop(cluster.node(leader).transfer_leadership(defective)),
                None => {}
            }
            cluster.tick();
        }
        assert_eq!(cluster.leader(), Some(defective));
        cluster.may_fail = Some(defective);
        let others: Vec<MemberId> = cluster
            .voters
            .iter()
            .copied()
            .filter(|id| *id != defective)
            .collect();
        // A leader that skips entries may not respond, but the commands are still committed.
        for number in 0..20_u8 {
            let key = [b'k', number];
            let put = Body::Put(Put {
                key: &key,
                value: b"v",
                ..Put::default()
            });
            cluster.propose(defective, &put);
            cluster.settle();
        }
        cluster.wait_until(|cluster| cluster.dead.contains(&defective));
        cluster.partitioned.insert(defective);
        cluster.wait_until(|cluster| cluster.leader().is_some());
        let next = cluster.leader().unwrap();
        assert!(others.contains(&next));
        cluster.put(next, b"after", b"v");
        for id in others {
            assert_eq!(cluster.value(id, b"k\x05"), Some(b"v".to_vec()));
            assert_eq!(differing_members(cluster.node(id)), [defective]);
        }
    }

    /// A member's result for a command, if it responds immediately.
    fn propose_and_get_result(
        cluster: &mut Cluster,
        id: MemberId,
        body: &Body<'_>,
    ) -> Option<Result<Applied, Refusal>> {
        let request = cluster.propose(id, body);
        cluster.settle();
        let answers = cluster.members.get_mut(&id).unwrap().turn.results.drain(..);
        let mut matching = answers.filter(|result| result.request == request);
        matching.next().map(|result| result.outcome)
    }

    fn raised_alarms(cluster: &Cluster, id: MemberId) -> Vec<(u64, AlarmCause)> {
        let alarms = cluster.members[&id].node.alarms().iter();
        alarms.map(|(alarm, cause)| (alarm.member, cause)).collect()
    }

    fn write_to(key: &'static [u8]) -> Body<'static> {
        Body::Put(Put {
            key,
            ..Put::default()
        })
    }

    fn change(kind: i64, member: u64, disarm: bool) -> Body<'static> {
        Body::Alarm(AlarmChange {
            alarm: Alarm { kind, member },
            cause: AlarmCause::Request,
            ends: disarm,
        })
    }

    #[test]
    fn a_diverged_member_is_fenced_despite_lost_and_duplicated_messages() {
        for lose_one_in in [2, 3, 5] {
            let (mut cluster, defective) = agreed_cluster(5);
            cluster.may_fail = Some(defective);
            cluster.lose_one_in = lose_one_in;
            write(&mut cluster);
            cluster.wait_until(|cluster| cluster.dead.contains(&defective));
            let leader = cluster.leader().unwrap();
            cluster.put(leader, b"after", b"v");
        }
    }

    #[test]
    fn a_diverged_member_is_fenced_only_after_a_quorum_confirms() {
        let (mut cluster, defective) = agreed_cluster(3);
        let leader = cluster.leader().unwrap();
        cluster.may_fail = Some(defective);
        write(&mut cluster);
        // The third member becomes unreachable, so the diverged member can get only the leader's digest, which is not a quorum.
        let differing_from = |cluster: &Cluster| {
            let mut members = cluster.members[&leader].node.differing_members();
            members.any(|id| id == defective)
        };
        let third = *cluster
            .voters
            .iter()
            .find(|id| ![leader, defective].contains(id))
            .unwrap();
        cluster.partitioned.insert(third);
        for _ in 0..50 {
            cluster.tick();
        }
        assert!(!cluster.dead.contains(&defective));
        assert!(!differing_from(&cluster));
        cluster.partitioned.clear();
        cluster.wait_until(|cluster| cluster.dead.contains(&defective));
        assert!(differing_from(&cluster));
    }

    #[test]
    fn the_alarm_stays_on_all_members_until_disarmed() {
        let (mut cluster, defective) = agreed_cluster(3);
        cluster.may_fail = Some(defective);
        write(&mut cluster);
        cluster.wait_until(|cluster| cluster.dead.contains(&defective));
        cluster.partitioned.insert(defective);
        let healthy: Vec<MemberId> = cluster
            .voters
            .iter()
            .copied()
            .filter(|id| *id != defective)
            .collect();
        let expected = [(defective, AlarmCause::Comparison)];
        cluster.wait_until(|cluster| {
            healthy
                .iter()
                .all(|id| raised_alarms(cluster, *id) == expected)
        });
        for id in &healthy {
            cluster.restart(*id);
        }
        cluster.wait_until(|cluster| cluster.leader().is_some());
        let leader = cluster.leader().unwrap();
        cluster.put(leader, b"after", b"v");
        for id in &healthy {
            assert_eq!(raised_alarms(&cluster, *id), expected, "{id}");
        }
        let ended = propose_and_get_result(&mut cluster, leader, &change(CORRUPT, defective, true));
        assert!(matches!(ended, Some(Ok(Applied::AlarmEnded(Some(_))))));
        for _ in 0..100 {
            cluster.tick();
        }
        for id in &healthy {
            assert_eq!(raised_alarms(&cluster, *id), [], "{id}");
        }
    }

    #[test]
    fn writes_are_rejected_while_members_differ_without_a_majority() {
        let (mut cluster, defective) = agreed_cluster(3);
        let leader = cluster.leader().unwrap();
        let third = *cluster
            .voters
            .iter()
            .find(|id| ![leader, defective].contains(id))
            .unwrap();
        cluster.partitioned.insert(third);
        write(&mut cluster);
        let unknown = (0, AlarmCause::Comparison);
        cluster.wait_until(|cluster| raised_alarms(cluster, leader) == [unknown]);
        let refused = propose_and_get_result(&mut cluster, leader, &write_to(b"no"));
        assert_eq!(refused, Some(Err(Refusal::Corrupt)));
        // The third member breaks the tie: the alarm with ID 0 is disarmed, and the diverged member is reported.
        cluster.may_fail = Some(defective);
        cluster.partitioned.clear();
        cluster.wait_until(|cluster| cluster.dead.contains(&defective));
        let named = (defective, AlarmCause::Comparison);
        for id in [leader, third] {
            cluster.wait_until(|cluster| raised_alarms(cluster, id) == [named]);
        }
        let leader = cluster.leader().unwrap();
        cluster.put(leader, b"after", b"v");
    }

    /// A cluster in which two members differ, the third is partitioned, and the alarm with ID 0 is raised. Also returns the IDs of
    /// the defective and the partitioned member.
    fn cluster_without_majority(comparison_ticks: u64) -> (Cluster, MemberId, MemberId) {
        let (mut cluster, defective) = agreed_cluster(3);
        cluster.comparison_ticks = comparison_ticks;
        let third = *cluster
            .voters
            .iter()
            .find(|id| ![cluster.leader().unwrap(), defective].contains(id))
            .unwrap();
        for id in cluster.voters.clone() {
            cluster.restart(id);
        }
        cluster.wait_until(|cluster| cluster.leader().is_some());
        while cluster.leader() == Some(third) {
            cluster.restart(third);
            cluster.wait_until(|cluster| cluster.leader().is_some());
        }
        cluster.partitioned.insert(third);
        write(&mut cluster);
        // Force an election, because a new leader runs a check immediately.
        let leader = cluster.leader().unwrap();
        cluster.restart(leader);
        cluster.wait_until(|cluster| cluster.leader().is_some());
        let unknown = (0, AlarmCause::Comparison);
        cluster.wait_until(|cluster| {
            let leader = cluster.leader();
            leader.is_some_and(|leader| raised_alarms(cluster, leader) == [unknown])
        });
        (cluster, defective, third)
    }

    #[test]
    fn an_inconclusive_check_is_repeated_soon() {
        let (mut cluster, defective, _) = cluster_without_majority(1 << 40);
        cluster.may_fail = Some(defective);
        cluster.partitioned.clear();
        cluster.wait_until(|cluster| cluster.dead.contains(&defective));
        cluster.wait_until(|cluster| {
            let leader = cluster.leader();
            leader.is_some_and(|leader| {
                raised_alarms(cluster, leader) == [(defective, AlarmCause::Comparison)]
            })
        });
        let leader = cluster.leader().unwrap();
        cluster.put(leader, b"after", b"v");
    }

    #[test]
    fn the_alarm_with_member_id_0_can_be_disarmed() {
        let (mut cluster, ..) = cluster_without_majority(10);
        let leader = cluster.leader().unwrap();
        let ended = propose_and_get_result(&mut cluster, leader, &change(CORRUPT, 0, true));
        assert!(matches!(ended, Some(Ok(Applied::AlarmEnded(Some(_))))));
        for _ in 0..100 {
            cluster.tick();
        }
        assert_eq!(cluster.leader(), Some(leader));
        assert_eq!(raised_alarms(&cluster, leader), []);
        for _ in 0..10 {
            let written = propose_and_get_result(&mut cluster, leader, &write_to(b"after"));
            // A member that skips entries may not respond.
            assert!(!matches!(written, Some(Err(_))), "{written:?}");
        }
    }

    #[test]
    fn a_lost_report_is_resent_without_new_writes() {
        let (mut cluster, defective) = cluster(3, Cluster::follower);
        let leader = cluster.leader().unwrap();
        cluster.drop_filters = BTreeSet::from([(leader, REPORT)]);
        write(&mut cluster);
        for _ in 0..100 {
            cluster.tick();
        }
        assert_eq!(differing_members(cluster.node(leader)), [defective]);
        cluster.may_fail = Some(defective);
        cluster.drop_filters.clear();
        cluster.wait_until(|cluster| cluster.dead.contains(&defective));
    }

    #[test]
    fn a_diverged_learner_does_not_affect_the_voters() {
        let mut cluster = Cluster::new(3, 1, 1 << 20);
        let leader = cluster.leader().unwrap();
        cluster.change(ChangeKind::AddLearner, 4);
        let planted = Planted::named("entry-lost").unwrap();
        cluster.planted.insert(4, planted);
        cluster.restart(4);
        cluster.wait_until(|cluster| cluster.leader().is_some());
        let silent = cluster.voters.iter().filter(|id| **id != leader);
        cluster.drop_filters = silent.map(|id| (*id, DIGEST_RESPONSE)).collect();
        write(&mut cluster);
        for _ in 0..100 {
            cluster.tick();
        }
        assert_eq!(cluster.notices, Vec::<String>::new());
        assert_eq!(differing_members(cluster.node(leader)), []);
    }

    #[test]
    fn an_alarm_raised_by_a_client_stays_until_disarmed() {
        let mut cluster = Cluster::new(3, 0, 1 << 20);
        agree_on_format(&mut cluster);
        let leader = cluster.leader().unwrap();
        let follower = cluster.follower();
        let alarms = [(CORRUPT, Refusal::Corrupt), (NOSPACE, Refusal::NoSpace)];
        for (kind, refusal) in alarms {
            let alarm = Alarm { kind, member: 77 };
            let done = propose_and_get_result(&mut cluster, follower, &change(kind, 77, false));
            assert_eq!(done, Some(Ok(Applied::AlarmRaised(alarm))));
            // A successful check does not disarm an alarm that a client raised.
            for _ in 0..30 {
                cluster.tick();
            }
            for id in [leader, follower] {
                let refused = propose_and_get_result(&mut cluster, id, &write_to(b"no"));
                assert_eq!(refused, Some(Err(refusal)), "{id}");
            }
            let done = propose_and_get_result(&mut cluster, leader, &change(kind, 77, true));
            assert_eq!(done, Some(Ok(Applied::AlarmEnded(Some(alarm)))));
            cluster.put(follower, b"yes", b"v");
        }
    }

    #[test]
    fn without_a_majority_no_member_is_fenced_and_the_digests_are_logged() {
        let (mut cluster, defective) = cluster(2, Cluster::follower);
        write(&mut cluster);
        cluster.wait_until(|cluster| !cluster.notices.is_empty());
        let warning = "members differ from each other at entry ";
        assert!(
            cluster.notices[0].starts_with(warning),
            "{:?}",
            cluster.notices
        );
        let leader = cluster.leader().unwrap();
        assert_ne!(leader, defective);
        assert_eq!(differing_members(cluster.node(leader)), [0]);
        cluster.put(leader, b"after", b"v");
    }
}
