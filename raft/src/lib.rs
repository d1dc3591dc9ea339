//! Reeve's consensus core: Raft (Ongaro and Ousterhout 2014; Ongaro's thesis of the same year) as a pure state machine. Ticks,
//! messages, proposals and reports go in; an [`Output`] comes out that says what to write, send and apply. There is no clock, no
//! I/O, no thread and no randomness except a seed. A single voter runs the same code as a cluster of five.
//!
//! # Overview
//!
//! Each member of a cluster owns one [`Raft`], which it creates from a [`Config`] and the [`Recovered`] state of its disk. The
//! crate implements elections with pre-vote, pipelined replication, ReadIndex, learners, single-member configuration changes,
//! leadership transfer, [follower commit](FollowerCommit) and the coordination of snapshots. The application provides the storage,
//! the network, the timer and the state machine.
//!
//! Only the names that the example below uses are supported. Everything else is internal to Reeve, and can change in any release.
//!
//! | To | Call | Then handle |
//! |---|---|---|
//! | advance time | [`Raft::tick`] | [`Output::messages`], [`Output::leadership`] |
//! | receive a peer's message | [`Raft::step`] | any field of [`Output`] |
//! | write | [`Raft::propose`] on the leader, [`Raft::forward`] on a follower | [`Output::entries`], later [`Output::committed`] |
//! | read linearizably | [`Raft::read_index`] | [`Output::reads`] |
//! | add or remove a member | [`Raft::propose_configuration`] | [`Output::committed`] |
//!
//! # Example
//!
//! Three members in one process elect a leader and replicate a command. Their disks and their network are in memory. The example
//! never compacts the log or changes the membership, so it needs only rules 1 to 4 of the contract below.
//!
//! ```
//! use bytes::Bytes;
//! use reeve_raft::{
//!     Config, ConfigurationState, Entry, EntryKind, HardState, Message, Output, Raft, Recovered, StepError,
//! };
//!
//! struct Member {
//!     raft: Raft,
//!     // The durable state. A real member writes it to disk, and passes it to `Raft::new` after a restart.
//!     hard_state: HardState,
//!     log: Vec<Entry>,
//!     // The state machine.
//!     commands: Vec<Bytes>,
//! }
//!
//! impl Member {
//!     /// Executes Raft's output until there is none left.
//!     fn run(&mut self, network: &mut Vec<Message>) {
//!         let mut output = Output::default();
//!         loop {
//!             self.raft.drain(&mut output);
//!             if output.is_empty() {
//!                 return;
//!             }
//!             network.append(&mut output.messages);
//!             if let Some(write) = output.write {
//!                 self.hard_state = output.hard_state.unwrap_or(self.hard_state);
//!                 if let Some(first) = output.entries.first() {
//!                     self.log.retain(|entry| entry.index < first.index);
//!                 }
//!                 self.log.append(&mut output.entries);
//!                 // A real member reports this only after its fsync has returned.
//!                 self.raft.persisted(write);
//!             }
//!             for entry in output.committed.drain(..) {
//!                 if entry.kind == EntryKind::Command {
//!                     self.commands.push(entry.data);
//!                 }
//!                 self.raft.applied(entry.index);
//!             }
//!         }
//!     }
//! }
//!
//! /// Advances all members by one tick, and delivers messages until none are left.
//! fn tick(members: &mut [Member]) -> Result<(), StepError> {
//!     members.iter_mut().for_each(|member| member.raft.tick());
//!     loop {
//!         let mut network = Vec::new();
//!         members.iter_mut().for_each(|member| member.run(&mut network));
//!         if network.is_empty() {
//!             return Ok(());
//!         }
//!         for message in network {
//!             members[message.to as usize - 1].raft.step(message)?;
//!         }
//!     }
//! }
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let configuration = ConfigurationState::new([1, 2, 3], [])?;
//!     let mut members = Vec::new();
//!     for id in 1..=3 {
//!         members.push(Member {
//!             raft: Raft::new(Config::new(id), Recovered::fresh(configuration.clone()))?,
//!             hard_state: HardState::default(),
//!             log: Vec::new(),
//!             commands: Vec::new(),
//!         });
//!     }
//!
//!     // The default election timeout is 10 to 20 ticks.
//!     for _ in 0..100 {
//!         tick(&mut members)?;
//!     }
//!     let leader = members.iter_mut().find(|member| member.raft.is_leader());
//!     leader.ok_or("no leader")?.raft.propose(Bytes::from("x = 1"))?;
//!
//!     // The followers learn the commit index with the next heartbeat at the latest.
//!     tick(&mut members)?;
//!     tick(&mut members)?;
//!     for member in &members {
//!         assert_eq!(member.commands, ["x = 1"]);
//!     }
//!     Ok(())
//! }
//! ```
//!
//! # The contract between the core and the application
//!
//! The application is the code that embeds this crate and performs its I/O. In each iteration of its loop, it passes [`Raft`] any
//! number of inputs, calls [`Raft::drain`] once, and executes the output.
//!
//! 1. **Writes.** An output with [`Output::write`] `= Some(n)` requests one write: hard state, then the snapshot to install, then
//!    entries. Writes go to the log in the order of their numbers; any number may be outstanding. Once write `n` and all before it
//!    are durable, call [`Raft::persisted`]`(n)`. An fsync that covers several writes is reported once, with the last number. A
//!    crash must preserve all writes up to some number, and may preserve a prefix of the next one.
//! 2. **Entries** supersede: a write replaces everything in the log at or above the index of its first entry.
//! 3. **Messages** in an output may be sent immediately, before the write of the same output. The core holds back messages that
//!    must wait and releases them after [`Raft::persisted`]: everything sent in a new term, votes included, waits for the write
//!    that holds that term and vote, and an acknowledgement of entries waits until they are durable. A leader replicates entries in
//!    parallel with its own write, and its disk counts towards the quorum like any other.
//! 4. **Applying.** [`Output::committed`] returns each committed entry once and in order, possibly before it is durable on this
//!    member (a quorum has it). [`Raft::applied`] reports progress. At most [`Config::apply_bytes`] are delivered unapplied,
//!    except for the entries recovered at startup. The state machine's durable state (a checkpoint) must never be ahead of
//!    [`Raft::durable_index`].
//! 5. **Configuration entries** are resolved with [`Raft::apply_configuration`], each once, before [`Raft::applied`] includes it.
//!    The change takes effect immediately. A checkpoint or snapshot at index `i` must store the configuration after all entries up
//!    to `i`.
//! 6. **Sending snapshots.** For each member in [`Output::snapshots_needed`] the application makes a snapshot and calls
//!    [`Raft::send_snapshot`], or calls [`Raft::snapshot_failed`]. The data is sent separately from the message. The application
//!    keeps the log above the snapshot (does not [`Raft::compact`] beyond it) until the peer has caught up or the application gives
//!    up on it.
//! 7. **Receiving snapshots.** The application passes a [`Body::Snapshot`] message to [`Raft::step`] only when the data is complete
//!    and durable. If the core accepts it, [`Output::install`] is part of the write. When that is durable and the state machine was
//!    replaced, the application calls [`Raft::applied`] with the snapshot's index. No entries are delivered in between, and on
//!    seeing `install` the application drops those that it has not applied yet.
//! 8. **Reading back.** [`Output::log_reads`] requests entries that are no longer in memory. The application responds, at any later
//!    time, with [`Raft::entries_read`] or [`Raft::entries_unavailable`].
//! 9. **Reads.** A read in [`Output::reads`] may be served once its index is applied. With one voter, [`Raft::local_reads_valid`]
//!    makes the read index unnecessary. With [`FollowerCommit`], a follower may apply an entry before the leader commits it, so only
//!    a read index covers everything that any member has applied; the leader's commit index does not.
//! 10. **After a failed write** the application stops and never calls this object again.
//! 11. **At startup** [`Recovered`] holds the log as it is on disk. [`Config::incarnation`] is new each time.
//!
//! A message that no correct peer sends is rejected with a [`StepError`] and has no effect. Assertions check only this member's own
//! invariants and the contract above.

#![forbid(unsafe_code)]

mod config;
mod configuration;
#[cfg(test)]
mod configuration_test;
mod entry;
mod error;
mod log;
#[cfg(test)]
mod log_test;
mod machine;
mod message;
mod output;
mod planted;
mod progress;
mod quorum;
#[cfg(test)]
mod quorum_test;
mod random;
mod reads;
mod writes;

pub use config::{Config, FollowerCommit, Recovered};
pub use configuration::{ChangeKind, ConfigurationChange, ConfigurationState};
pub use entry::{ENTRY_OVERHEAD, Entry, EntryKind, LogPoint};
pub use error::{
    ConfigurationError, LogReadError, ProposeError, ReadError, StartError, StepError, TransferError,
};
pub use machine::Raft;
pub use message::{
    Body, MAX_PLAUSIBLE, MAX_TERM_LEAP, Message, ReadContext, Report, SnapshotPoint,
};
pub use output::{
    HardState, Leadership, LogRead, LogReadPurpose, Output, PeerPhase, PeerStatus, ReadReady, Role,
};
#[cfg(any(test, feature = "planted-bugs"))]
pub use planted::PlantedBug;

/// A member's ID; 0 means no member.
pub type MemberId = u64;

/// The application's ID for a read.
pub type ReadId = u64;

/// The application's ID for a group of forwarded proposals.
pub type ProposalId = u64;
