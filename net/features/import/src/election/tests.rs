use super::*;
use reeve_random::SplitMix64;

fn ready(member: u64, index: u64, voters: u64) -> Report {
    Report {
        cluster: 1,
        member,
        position: Position { term: 1, index },
        voter_sets: vec![(1..=voters).collect()],
        stage: Stage::Ready,
        imported: Imported::Nothing,
    }
}

fn fenced(member: u64, index: u64, voters: u64, imported: Imported) -> Report {
    Report {
        stage: Stage::Fenced,
        imported,
        ..ready(member, index, voters)
    }
}

#[test]
fn a_shorter_log_of_a_later_term_is_more_recent() {
    let deposed_leader = ready(1, 120, 5);
    let follower = Report {
        position: Position {
            term: 2,
            index: 110,
        },
        ..ready(2, 0, 5)
    };
    let all = [deposed_leader.clone(), follower.clone(), ready(3, 120, 5)];
    assert_eq!(deposed_leader.more_recent_peer(&all), Some(2));
    assert_eq!(follower.more_recent_peer(&all), None);
    assert_eq!(deposed_leader.more_recent_peer(&all[2..]), None);
}

/// Takes the member's next step, if it has one.
fn step(member: &mut Report, seen: &[Report]) {
    match member.next_step(seen) {
        Some(Step::Enter(stage)) => member.stage = stage,
        Some(Step::CompleteFrom(source)) => {
            if source != member.member {
                assert!(matches!(member.imported, Imported::Committed(_)));
                let source = seen.iter().find(|peer| peer.member == source).unwrap();
                assert!(source.position > member.position);
                member.position = source.position;
            }
            member.imported = Imported::Complete;
        }
        None => {}
    }
}

/// Runs an election in which members act on arbitrarily stale reports. A member that is neither a candidate nor a follower may lose
/// its import, or restart as etcd and extend its log.
fn run_with_faults(seed: u64) -> Vec<Report> {
    let mut random = SplitMix64::new(seed);
    let mut below = |limit: u64| random.draw() % limit;
    let size = 1 + below(5);
    let mut members: Vec<Report> = (1..=size).map(|id| ready(id, below(4), size)).collect();
    let mut history: Vec<Vec<Report>> = vec![Vec::new(); members.len()];
    for _ in 0..80 {
        for (reports, member) in history.iter_mut().zip(&members) {
            reports.push(member.clone());
        }
        let stale = |reports: &Vec<Report>| {
            let age = below(3) * below(reports.len() as u64);
            reports.iter().rev().nth(age as usize).cloned()
        };
        let seen: Vec<Report> = history.iter().filter_map(stale).collect();
        let member = &mut members[below(size) as usize];
        let may_fail =
            matches!(member.stage, Stage::Ready | Stage::Fenced) && !member.is_candidate();
        match below(10) {
            0 if may_fail => *member = ready(member.member, member.position.index + below(2), size),
            1 if may_fail => member.imported = Imported::Nothing,
            2..6 if member.stage == Stage::Ready => {
                member.imported = Imported::Committed(below(member.position.index + 1));
            }
            _ => step(member, &seen),
        }
    }
    for turn in 0..40 {
        let seen = members.clone();
        step(&mut members[turn % seen.len()], &seen);
    }
    members
}

#[test]
fn exactly_one_seed_is_elected_and_is_as_up_to_date_as_a_majority() {
    for seed in 0..3000 {
        let members = run_with_faults(seed);
        let seeds = members.iter().filter(|member| member.stage == Stage::Seed);
        let seeds: Vec<&Report> = seeds.collect();
        assert_eq!(seeds.len(), 1, "seed {seed}: {members:?}");
        assert_eq!(seeds[0].imported, Imported::Complete, "seed {seed}");
        let is_behind = |member: &&Report| {
            matches!(member.stage, Stage::Follows(_) | Stage::Seed)
                && member.position <= seeds[0].position
        };
        let behind = members.iter().filter(is_behind).count();
        assert!(behind > members.len() / 2, "seed {seed}");
    }
}

#[test]
fn the_most_recent_import_is_completed_from_the_most_recent_log() {
    let mut members = [
        fenced(1, 11, 5, Imported::Committed(10)),
        fenced(2, 21, 5, Imported::Committed(20)),
        fenced(3, 30, 5, Imported::Nothing),
    ];
    let steps = |members: &[Report; 3]| members.each_ref().map(|own| own.next_step(members));
    let complete = Some(Step::CompleteFrom(3));
    assert_eq!(steps(&members), [None, complete, None]);
    assert_eq!(members[1].next_step(&members[2..]), None, "no majority");
    members[1].imported = Imported::Nothing;
    assert_eq!(steps(&members), [complete, None, None]);
    members[0].imported = Imported::Nothing;
    assert_eq!(steps(&members), [None, None, complete]);
}

#[test]
fn a_late_member_with_a_longer_log_does_not_delay_a_candidate() {
    let members = [
        fenced(1, 20, 3, Imported::Complete),
        fenced(2, 20, 3, Imported::Nothing),
        fenced(3, 21, 3, Imported::Nothing),
    ];
    let steps = members.each_ref().map(|own| own.next_step(&members));
    assert_eq!(steps, [None, Some(Step::Enter(Stage::Follows(1))), None]);
}

#[test]
fn a_pending_membership_change_needs_both_majorities() {
    let mut own = fenced(1, 9, 3, Imported::Complete);
    own.voter_sets.push(vec![1, 2, 3, 4]);
    let follower = |member| Report {
        stage: Stage::Follows(1),
        ..ready(member, 5, 3)
    };
    assert_eq!(own.next_step(&[follower(2)]), None);
    assert_eq!(own.next_step(&[follower(2), follower(2)]), None);
    assert_eq!(
        own.next_step(&[follower(2), follower(4)]),
        Some(Step::Enter(Stage::Seed))
    );
    let foreign = Report {
        cluster: 2,
        ..follower(4)
    };
    assert_eq!(own.next_step(&[follower(2), foreign]), None);
}

#[test]
fn peers_with_a_majority_or_a_seed_outvote_a_member() {
    let own = ready(1, 9, 3);
    assert!(!own.can_be_outvoted_by(&[ready(2, 9, 3)]));
    assert!(own.can_be_outvoted_by(&[ready(2, 9, 3), ready(3, 9, 3)]));
    let mut seed = ready(2, 9, 3);
    seed.stage = Stage::Seed;
    assert!(own.can_be_outvoted_by(&[seed]));
}
