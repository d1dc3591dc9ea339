//! What a script does to the cluster as a whole, and what it tells the checks to expect.

use super::{Member, retry};
use crate::checks::User;
use crate::clients::{Client, auth, kv, leases, operator};
use crate::report::fail;
use crate::scenario::{check_final_state, start_watchers, stop_and_drain};
use crate::scheduler::spawn;
use crate::world::World;
use async_task::Task;
use std::cell::RefCell;
use std::rc::Rc;

/// The clients and the watchers of the workload.
type Workload = [Vec<Task<()>>; 2];

/// The cluster of a [`Script`](super::Script).
#[derive(Clone)]
pub struct Cluster {
    world: Rc<World>,
    workload: Rc<RefCell<Option<Workload>>>,
}

impl Cluster {
    pub(super) fn new(world: &Rc<World>) -> Self {
        Cluster {
            world: Rc::clone(world),
            workload: Rc::default(),
        }
    }

    /// Starts these members together, and waits until they serve.
    pub async fn restart(&self, members: &[&Member]) {
        members.iter().for_each(|member| _ = member.start());
        for member in members {
            member.serves().await;
        }
    }

    /// Waits until a member leads and can confirm that with a quorum.
    pub async fn leader(&self) -> Member {
        retry("a leader", async || {
            let leader = operator::find_leader(&self.world).await?;
            let leader = Member::new(&self.world, &leader);
            let status = leader.get("any").await.and(leader.status().await).ok()?;
            (status.leader == leader.id()).then_some(leader)
        })
        .await
    }

    /// Ends all faults of the network.
    pub fn heal(&self) {
        self.world.network.heal_all();
    }

    /// Starts clients that read, write, watch and hold leases through all members, on keys that begin with `a/`, `b/` and `c/`. The
    /// members that run at the end of the script must then serve.
    pub fn start_workload(&self) {
        let world = &self.world;
        let writer = |_| spawn(kv::run(Client::new(world, User::Root)));
        let mut clients = Vec::from_iter((0..world.options.workload.writers).map(writer));
        clients.push(spawn(leases::hold(Rc::clone(world))));
        (self.workload).replace(Some([clients, start_watchers(world)]));
    }

    /// Creates users and enables authentication. Members then log in as root, with tokens that last 2 s.
    pub async fn enable_auth(&self) {
        auth::create_users(&self.world).await;
        Client::new(&self.world, User::Root).enable_auth().await;
    }

    /// Tells the checks that the writes after `revision` are lost, and that their revisions may be issued again.
    pub fn expect_rollback_to(&self, revision: i64) {
        self.world.history.borrow_mut().explain_revisions();
        let history = self.world.history.borrow();
        history.ledger.borrow_mut().truncate(revision);
        for machine in self.world.machines() {
            machine.consensus.take();
        }
    }

    /// Tells the checks that the writes after `revision` are lost, and that the revision must jump past them, which compacts.
    pub fn expect_jump_from(&self, revision: i64) {
        let history = &mut *self.world.history.borrow_mut();
        history.explain_revisions();
        history.expect_jump_from(revision);
        history.compaction_requested = i64::MAX;
    }

    /// Runs the checks that need the whole history.
    pub(super) async fn finish(self) {
        self.heal();
        for machine in self.world.machines() {
            machine.is_retired.set(!machine.is_running());
            if let Some(exit) = machine.exit.take() {
                fail!(Crash, "m{} exited unexpectedly: {exit:?}", machine.number);
            }
        }

        match self.workload.take() {
            Some([clients, watchers]) => stop_and_drain(&self.world, clients, watchers).await,
            None => check_final_state(&self.world).await,
        }
    }
}
