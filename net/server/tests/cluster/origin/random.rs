//! Restores random subsets of a cluster, from different points and with different tokens, while the other members run or are
//! paused. Only a majority with one origin may serve, all its members give the same answers, and a restore of all members works
//! afterwards.
//!
//! The scenarios have consecutive seeds.

use super::{
    Operator, SAME_TOKEN, assert_kept_out, assert_stops_serving, await_ready, contents, put,
};
use crate::members::{Cluster, Plan};
use reeve_testing::random::Random;
use reeve_testing::{scheduler, tier};

/// The commands that precede each snapshot. The first three snapshots have the same revision.
const POINTS: [&str; 4] = [
    "put a 1",
    "lease grant 9000",
    "user add app --no-password",
    "put a 2",
];

/// A snapshot's index in [`POINTS`], and a cluster token.
type Source = (usize, &'static str);

struct Scenario<'a> {
    operator: &'a Operator,
    random: Random,
    cluster: Cluster,
    /// The contents of each snapshot.
    saved: Vec<String>,
}

impl Scenario<'_> {
    fn all(&self) -> Vec<usize> {
        (0..self.cluster.members.len()).collect()
    }

    fn is_majority(&self, members: &[usize]) -> bool {
        members.len() > self.cluster.members.len() / 2
    }

    fn source(&mut self) -> Source {
        let point = self.random.below(POINTS.len() as u64) as usize;
        (point, *self.random.pick(&[SAME_TOKEN, SAME_TOKEN, "new"]))
    }

    fn take_snapshots(&mut self) {
        let server = &self.cluster.members[0];
        for (point, command) in POINTS.iter().enumerate() {
            self.operator.ctl(server, command);
            self.operator.ctl(server, &format!("snapshot save {point}"));
            self.saved.push(contents(server));
        }
    }

    /// Asserts that these members serve `expected`, and that each of them sees a write through the first.
    fn assert_serve(&mut self, members: &[usize], expected: &str) -> String {
        await_ready(&mut self.cluster, members);
        let servers = Vec::from_iter(members.iter().map(|member| &self.cluster.members[*member]));
        servers
            .iter()
            .for_each(|server| assert_eq!(contents(server), expected));
        put(servers[0], &format!("key {}", self.random.next()));
        let written = contents(servers[0]);
        servers
            .iter()
            .for_each(|server| assert_eq!(contents(server), written));
        written
    }

    /// The documented restore. Returns the contents after one more write.
    fn restore_cluster(&mut self, (point, token): Source) -> String {
        let all = self.all();
        self.operator
            .restore_all(&mut self.cluster, &all, &point.to_string(), token);
        self.assert_serve(&all, &self.saved[point].clone())
    }

    /// `running` is the source of the running cluster, if it was restored, and `live` its contents.
    fn restore_subset(&mut self, running: Option<Source>, live: &str) {
        let fresh = self.source();
        let usual = running
            .filter(|_| self.random.chance(50, 100))
            .unwrap_or(fresh);
        let share = *self.random.pick(&[30, 70]);
        let mut sources = Vec::new();
        for member in self.all() {
            let (is_restored, other) =
                (member == 0 || self.random.chance(share, 100), self.source());
            let source = if self.random.chance(75, 100) {
                usual
            } else {
                other
            };
            sources.push(is_restored.then_some(source));
        }
        let all = self.all();
        let with = |source| Vec::from_iter(all.iter().copied().filter(|at| sources[*at] == source));
        let survivors = with(None);
        let mut restored = sources.iter().flatten();
        let winner = restored
            .find(|source| self.is_majority(&with(Some(**source))))
            .copied();
        let is_paused = self.random.chance(50, 100);
        eprintln!("running: {running:?}, restored: {sources:?}, paused: {is_paused}");

        let paused = if is_paused { &survivors[..] } else { &[] };
        paused.iter().for_each(|member| self.cluster.pause(*member));
        let restored = Vec::from_iter(all.iter().filter_map(|at| Some((*at, sources[*at]?))));
        for (member, (point, token)) in &restored {
            let server = &mut self.cluster.members[*member];
            self.operator.restore(server, &point.to_string(), token);
        }
        restored
            .iter()
            .for_each(|(member, _)| self.cluster.respawn(*member));
        let (serving, expected) = match winner {
            Some(source) => {
                await_ready(&mut self.cluster, &with(winner));
                (with(winner), self.saved[source.0].clone())
            }
            None => (survivors.clone(), live.to_owned()),
        };
        paused
            .iter()
            .for_each(|member| self.cluster.resume(*member));

        let has_majority = self.is_majority(&serving);
        if has_majority {
            self.assert_serve(&serving, &expected);
        }
        for member in all
            .iter()
            .filter(|at| !(has_majority && serving.contains(at)))
        {
            let server = &mut self.cluster.members[*member];
            match sources[*member] {
                Some(_) => assert_kept_out(server),
                None => assert_stops_serving(server),
            }
        }
    }
}

#[test]
fn only_a_majority_with_one_origin_serves() {
    let _permit = scheduler::shared();
    let Some(operator) = Operator::new("origin::random") else {
        return;
    };
    let first = tier::real_time_seed(2);
    for offset in 0..tier::size(1, 2, 4) {
        let seed = first.wrapping_add(offset);
        eprintln!("repeat this scenario with REEVE_TIER=quick REEVE_SEED={seed}");
        let size = if seed.is_multiple_of(2) { 3 } else { 5 };
        let mut scenario = Scenario {
            operator: &operator,
            random: Random::new(seed),
            cluster: Plan::new(size).without_proxies().start(),
            saved: Vec::new(),
        };
        scenario.take_snapshots();
        let running = Some(scenario.source()).filter(|_| scenario.random.chance(50, 100));
        let live = match running {
            Some(source) => scenario.restore_cluster(source),
            None => {
                scenario.assert_serve(&scenario.all(), &scenario.saved[POINTS.len() - 1].clone())
            }
        };
        scenario.restore_subset(running, &live);
        let source = scenario.source();
        scenario.restore_cluster(source);
    }
}
