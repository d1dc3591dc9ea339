//! What a script does to one member's process, disk and links.

use super::{retry, until};
use crate::checks::User;
use crate::clients::Client;
use crate::platform::{Exit, Files, Hang, Machine, Moment, moments, peer_url};
use crate::scheduler::SECOND;
use crate::world::World;
use reeve_net::reactor::Stop;
use reeve_net::start::FatalError;
use std::rc::Rc;

/// Longer than the server's own timeout.
const CLIENT_TIMEOUT: u64 = 20 * SECOND;

/// A member of a [`Script`](super::Script), and a client that uses only that member. A wait fails the test after a minute.
#[derive(Clone)]
pub struct Member {
    pub(super) world: Rc<World>,
    pub(super) machine: Rc<Machine>,
    pub(super) client: Rc<Client>,
}

impl PartialEq for Member {
    fn eq(&self, other: &Self) -> bool {
        self.machine.number == other.machine.number
    }
}

impl std::fmt::Debug for Member {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(to, "m{}", self.machine.number)
    }
}

impl Member {
    pub(super) fn new(world: &Rc<World>, machine: &Rc<Machine>) -> Self {
        let client = Client::new(world, User::Root).on(machine);
        Member {
            world: Rc::clone(world),
            machine: Rc::clone(machine),
            client: Rc::new(client.with_timeout(CLIENT_TIMEOUT)),
        }
    }

    /// The member ID of its last process that has run.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.machine.id.get()
    }

    /// The peer URL, unless a flag replaces it.
    #[must_use]
    pub fn peer_url(&self) -> String {
        peer_url(self.machine.number)
    }

    /// Adds a flag for all later starts. The last occurrence of a flag wins.
    pub fn add_flag(&self, flag: &str) -> &Self {
        self.machine.flags.borrow_mut().push(flag.to_owned());
        self
    }

    /// Undoes [`Member::add_flag`].
    pub fn remove_flag(&self, flag: &str) -> &Self {
        let flags = &self.machine.flags;
        flags.borrow_mut().retain(|other| other != flag);
        self
    }

    /// Starts the process, and does not wait for it.
    pub fn start(&self) -> &Self {
        let exit = self.machine.exit.take();
        assert!(exit.is_none(), "{self:?} exited unexpectedly: {exit:?}");
        assert!(!self.machine.is_running(), "{self:?} is running");
        self.client.disconnect();
        self.machine.start();
        self
    }

    /// Starts the process, and waits until it serves.
    pub async fn restart(&self) {
        self.start().serves().await;
    }

    /// Waits until the process serves clients.
    pub async fn serves(&self) {
        self.logs(&["ready to serve client requests"]).await;
    }

    /// Sends SIGKILL.
    pub fn kill(&self) -> &Self {
        self.machine.kill();
        self
    }

    /// Cuts the power. Peers are not notified, and writes that are not durable may be lost or torn.
    pub fn lose_power(&self) -> &Self {
        self.machine.lose_power();
        self
    }

    /// Sends SIGTERM, and waits for the exit.
    pub async fn stop(&self) {
        self.machine.terminate();
        let exit = self.exit().await;
        assert!(matches!(exit, Ok(Stop::Signal(_))), "{self:?}: {exit:?}");
    }

    /// Keeps the process from running for `duration`.
    pub fn pause(&self, duration: u64) {
        self.machine.block(None, duration);
    }

    /// Waits until the process has exited. An exit that a script does not wait for fails the test.
    pub async fn exit(&self) -> Exit {
        let what = format!("the exit of {self:?}");
        retry(&what, async || self.machine.exit.take()).await
    }

    /// Waits until the process exits with an ordinary error that contains `text`.
    pub async fn is_refused(&self, text: &str) {
        let exit = self.exit().await;
        let is_expected = matches!(&exit, Err(FatalError::Other(error)) if error.contains(text));
        assert!(is_expected, "{self:?}: {exit:?}");
    }

    /// Waits until the process exits with an error that contains `text`, and that only an operator may repair.
    pub async fn needs_repair(&self, text: &str) {
        let exit = self.exit().await;
        let is_expected =
            matches!(&exit, Err(FatalError::NeedsRepair(error)) if error.contains(text));
        assert!(is_expected, "{self:?}: {exit:?}");
    }

    /// Waits until the process exits as a removed member.
    pub async fn exits_as_removed(&self) {
        assert_eq!(self.exit().await, Ok(Stop::Removed), "{self:?}");
    }

    /// Whether one log line of the last process contains all `parts`.
    #[must_use]
    pub fn has_logged(&self, parts: &[&str]) -> bool {
        let is_match = |line: &String| parts.iter().all(|part| line.contains(part));
        self.machine.log.borrow().iter().any(is_match)
    }

    /// Waits until [`Member::has_logged`].
    pub async fn logs(&self, parts: &[&str]) {
        until(&format!("{self:?} logs {parts:?}"), async || {
            let has_logged = self.has_logged(parts);
            assert!(has_logged || self.machine.is_running(), "{self:?} is down");
            has_logged
        })
        .await;
    }

    /// Waits until the member next reaches `moment`.
    pub async fn reaches(&self, moment: Moment) {
        moments::next(moment, Some(self.machine.number)).await;
    }

    /// Kills the process, and deletes its data directory.
    pub fn wipe(&self) -> &Self {
        self.replace_files(&Files::default())
    }

    /// Kills the process, and deletes only its WAL and its page file.
    pub fn wipe_data(&self) -> &Self {
        self.replace_files(&self.copy_files().without_data())
    }

    /// Copies the data directory.
    #[must_use]
    pub fn copy_files(&self) -> Files {
        self.machine.copy_files()
    }

    /// Kills the process, and replaces its data directory.
    pub fn replace_files(&self, files: &Files) -> &Self {
        self.kill().machine.replace_files(files);
        self
    }

    /// Holds some disk operations until [`Member::release`].
    pub fn hang(&self, hang: Hang) {
        self.machine.hang(hang);
    }

    /// Ends a hang.
    pub fn release(&self, hang: Hang) {
        self.machine.resume(hang);
    }

    /// Sets the maximum duration of an fsync.
    pub fn set_disk_latency(&self, latency: u64) {
        self.machine.drive.faults.latency.set(latency);
    }

    /// Holds all that it sends to `other`, until [`Cluster::heal`](super::Cluster::heal).
    pub fn cut_to(&self, other: &Member) {
        (self.world.network).cut((self.machine.number, other.machine.number));
    }

    /// Holds its traffic with all other members in both directions. Clients still reach it.
    pub fn isolate(&self) {
        let (network, own) = (&self.world.network, self.machine.number);
        for peer in 1..self.world.next_machine() {
            network.cut((own, peer));
            network.cut((peer, own));
        }
    }

    /// Resets its connections with `other`. The data in transit is lost.
    pub fn reset_link(&self, other: &Member) {
        (self.world.network).reset(self.machine.number, other.machine.number);
    }

    /// Drops the large packets that it sends to `other`.
    pub fn drop_large_packets_to(&self, other: &Member) {
        let direction = (self.machine.number, other.machine.number);
        (self.world.network).drop_large_packets(&[direction], u64::MAX);
    }

    /// Adds `latency` to each direction of its links. Only one member at a time can be far away.
    pub fn move_away(&self, latency: u64) {
        (self.world.network.slow_links).set((self.machine.number, latency));
    }
}
