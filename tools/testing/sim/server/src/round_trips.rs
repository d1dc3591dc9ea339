//! Counts the round trips between members and the fsyncs that each kind of request waits for in sequence.
//!
//! Every link has the same fixed delay, and so has every fsync. All fsyncs of a request together take less time than one message,
//! and all computation less than one fsync, so the duration of a request determines both counts.

use crate::checks::User;
use crate::clients::kv::use_every_member;
use crate::clients::{Client, auth, operator, timed};
use crate::options::Options;
use crate::platform::Machine;
use crate::report::{Finding, fail};
use crate::run::Run;
use crate::scheduler::{MILLISECOND, SECOND, sleep, spawn, timeout};
use crate::world::World;
use reeve_engine::command::COMMAND_FORMAT;
use std::rc::Rc;

/// The one-way delay between members.
const MESSAGE_TIME: u64 = 30 * MILLISECOND;
/// Longer than the page loads of a request, each of which takes a millisecond, the resolution of a timer.
const FSYNC_TIME: u64 = 4 * MILLISECOND;
/// The time for a new cluster to agree on its version, and to measure its links.
const SETTLING_TIME: u64 = 2 * SECOND;

/// The credentials of the measured requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller {
    /// None, because authentication is disabled.
    Anonymous,
    /// A user with the root role.
    Root,
    /// A user with permissions on some keys.
    User,
}

/// A cluster without faults, and its clients.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// The number of members.
    pub voters: usize,
    /// The credentials of the measured requests.
    pub caller: Caller,
    /// Whether other clients send 200 puts per second, spread over all members.
    pub has_other_writes: bool,
}

/// What a request has waited for in sequence.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Cost {
    /// A message in one direction counts as 0.5.
    pub round_trips: f64,
    /// This includes the fsyncs of other writes.
    pub fsyncs: u64,
}

impl Cost {
    fn of(duration: u64) -> Self {
        Cost {
            round_trips: (duration / MESSAGE_TIME) as f64 / 2.0,
            fsyncs: duration % MESSAGE_TIME / FSYNC_TIME,
        }
    }
}

impl Setting {
    /// The name of each kind of request, and its cost on the leader and on a follower.
    ///
    /// # Errors
    /// A request has failed.
    pub fn count_round_trips(self) -> Result<Vec<(&'static str, [Cost; 2])>, Finding> {
        self.run(
            MESSAGE_TIME,
            async move |world, [leader, follower, other]| {
                let user = self.user();
                let on_leader = timed::time_requests(&world, user, &leader, &other).await;
                let on_follower = timed::time_requests(&world, user, &follower, &other).await;
                let both = on_leader.into_iter().zip(on_follower);
                both.map(|((name, first), (_, second))| (name, [first, second].map(Cost::of)))
                    .collect()
            },
        )
    }

    /// Renews a lease of 2 s through a follower for a while, at the pace of etcd's Go client.
    ///
    /// # Errors
    /// The client has lost its lease.
    pub fn keep_short_lease(self, round_trip_ms: u64) -> Result<(), Finding> {
        let message_time = round_trip_ms * MILLISECOND / 2;
        self.run(message_time, async move |world, [_, follower, _]| {
            timed::keep_short_lease(&Client::new(&world, self.user()).on(&follower)).await;
        })
    }

    fn user(self) -> User {
        match self.caller {
            Caller::Anonymous | Caller::Root => User::Root,
            Caller::User => User::Alice,
        }
    }

    /// Starts the cluster, and runs `script` with its leader and two followers.
    fn run<T: Default + Send + 'static>(
        self,
        message_time: u64,
        script: impl AsyncFnOnce(Rc<World>, [Rc<Machine>; 3]) -> T + Send + 'static,
    ) -> Result<T, Finding> {
        let scenario = async move |world: Rc<World>| {
            let Some(Some(machines)) = timeout(60 * SECOND, self.start(&world)).await else {
                fail!(Availability, "the cluster has not started");
                return T::default();
            };
            let writes = || spawn(timed::write_steadily(Rc::clone(&world)));
            let _writes = self.has_other_writes.then(writes);
            script(world, machines).await
        };
        let adapt = move |options| self.adapt(options, message_time);
        let outcome = Run::default().run_scenario(adapt, scenario);
        outcome.map(|(_, output)| output)
    }

    fn adapt(self, options: Options, message_time: u64) -> Options {
        let mut options = options.plain(self.voters, message_time, FSYNC_TIME);
        options.hardware.has_jitter = false;
        options
    }

    async fn start(self, world: &Rc<World>) -> Option<[Rc<Machine>; 3]> {
        let founders = world.add_founders(self.voters, COMMAND_FORMAT);
        founders.iter().for_each(Machine::start);
        use_every_member(world).await;
        if self.caller != Caller::Anonymous {
            auth::create_users(world).await;
            Client::new(world, User::Root).enable_auth().await;
        }
        sleep(SETTLING_TIME).await;

        let leader = operator::ask_for_leader(&Client::new(world, User::Root)).await?;
        let mut followers = world.machines();
        followers.retain(|machine| machine.number != leader.number);
        Some([leader, followers.pop()?, followers.pop()?])
    }
}
