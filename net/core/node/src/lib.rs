//! One Reeve member without networking: Raft, WAL, store and leases wired together.
//!
//! The node is deterministic. Time, disk completions, messages and requests reach it as values, so the same code runs in the server
//! and in the simulator. These two are the node's *hosts*. The host calls [`Node::turn`] whenever there may be input. Each call is
//! one turn, which does a bounded amount of work and returns responses for clients and messages for other members.
//!
//! Requests work the same way on every member. [`Node::propose`] sends a command to the leader, and its result is returned once
//! this member has applied the entry. [`Node::read`] requests a linearizable read of this member's published *root*, the immutable
//! version of the store that readers see. [`Node::submit_lease_request`] renews or inspects a lease, which only the leader can do.
//!
//! A request may get no response if messages are lost or the leader changes, so the host must time it out. Definite rejections are
//! reported immediately. If a command has to wait for disk space, the host retries it after each [`Node::tick`], and when
//! [`Turn::take_retry_proposals`] returns true.
//!
//! This crate is internal to Reeve, and its interface can change in any release.

mod applied_entries;
mod apply;
mod apply_wait;
mod auth_stamp;
mod checkpoint_reason;
mod error;
mod forwarding;
pub mod identity;
mod lookahead;
mod measured;
mod membership;
mod node;
mod node_message;
pub mod phrases;
mod planted;
mod prefetch;
mod proposal;
mod reads;
mod recent_digests;
pub mod requests;
mod restored;
mod usable_checkpoints;
mod writes;

pub use applied_entries::AppliedEntry;
pub use apply::{CommandResult, LongEntry};
pub use apply_wait::ApplyWait;
pub use auth_stamp::AuthStamp;
pub use checkpoint_reason::CheckpointReason;
pub use error::NodeError;
pub use measured::{AppliedCommands, Measurements, Transfer, TransferStep};
pub use membership::{
    FOUNDING_TERM, MemberAction, MemberChange, MembersChanged, last_known_others,
};
pub use node::{
    AutoCompaction, CLUSTER_VERSION, CatchUpStatus, CheckpointOptions, HandoverWait,
    LeaseCheckpointOptions, LeaseRequest, LeaseResponse, LogRetention, Node, Obstacle, PageFiles,
    ProposalRefusal, PublishedRoot, RevisionAge, SnapshotOptions, SpaceUsage, Stall, Started,
    Status, StepRefusal, TooManyLeaseRequests, Turn, TurnStage, counted_bytes, force_with_jump,
    has_other_voters, recover_page_files, reset_copied_checkpoints,
};
pub use node_message::{NodeMessage, NodeMessageError};
pub use planted::Planted;
pub use reeve_engine::members::{AgreedVersion, MemberRecord, MemberTable};
pub use restored::RestoredMembers;
pub use usable_checkpoints::usable_checkpoints;

/// Settings of a node. They should be the same on all members, except for the ID, seed, nonce and leader rank.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    /// This member's ID; not 0.
    pub member_id: u64,
    /// The founding members of a new cluster, identical on all of them; empty for a joining member. Ignored unless the WAL is new.
    pub founders: Vec<MemberRecord>,
    /// Remove all other members, to recover from a permanent loss of quorum.
    pub force_new_cluster: bool,
    /// The highest command format that this member supports: [`COMMAND_FORMAT`](reeve_engine::command::COMMAND_FORMAT), unless a
    /// test simulates another release.
    pub format: u64,
    /// Ticks without a leader before an election.
    pub election_ticks: u32,
    /// The election timeout in milliseconds. Leases are extended by this much after a leader change.
    pub election_ms: u64,
    /// Whether to run a pre-vote before each election.
    pub pre_vote: bool,
    /// The minimum lease TTL in seconds.
    pub minimum_lease_ttl: i64,
    /// Milliseconds after which the revoke of an expired lease is proposed again.
    pub lease_retry_ms: u64,
    /// Maximum bytes of entries per append message. A larger entry is sent alone.
    pub append_bytes: u64,
    /// Bytes of log entries that stay in memory after they are applied.
    pub log_cache_bytes: usize,
    /// Bytes of committed entries that may wait in memory to be applied. One entry is always allowed, as are the entries recovered
    /// at startup. Later entries come from the log cache or are read back from the WAL.
    pub apply_bytes: u64,
    /// Bytes at the end of the WAL that are loaded at startup. The rest is read back during the replay.
    pub recovered_bytes: u64,
    /// The `RequestId::member` value of this process: the member ID mixed with a random number drawn at startup.
    pub request_nonce: u64,
    /// Seed of the election timeouts.
    pub seed: u64,
    /// A value that differs from that of every earlier start of this member.
    pub incarnation: u64,
    /// When and how dirty pages are written to the page file.
    pub checkpoints: CheckpointOptions,
    /// The number of keys at which the store migrates to the large-store layout.
    pub large_store_keys: u64,
    /// Settings for sending snapshots to lagging members.
    pub snapshots: SnapshotOptions,
    /// Ticks between corruption checks; 0 disables them.
    pub comparison_ticks: u64,
    /// The retention until [`Node::set_auto_compaction`] changes it.
    pub auto_compaction: Option<AutoCompaction>,
    /// Whether and how precisely this member records the remaining TTLs of leases while it leads.
    pub lease_checkpoints: LeaseCheckpointOptions,
    /// If set, the node releases memory and WAL space when its load is low, and writes checkpoints by time as well as by size.
    pub load_retention: Option<LogRetention>,
    /// This member's leader rank. A leader hands over to a fit voter of a lower rank.
    pub leader_rank: u32,
    /// Whether commits and checkpoints are delayed when the volume appears to be at an IOPS limit.
    pub detects_iops_limit: bool,
    /// A deliberate bug, used to verify that the tests detect it.
    pub planted: Planted,
}
