//! The methods through which the host passes input to a node between two turns, by the kind of input.

mod host_reports;
mod node_messages;
mod operations;
mod proposals;
mod raft_messages;
mod reads;
mod refusal;
mod tuning;

pub use refusal::StepRefusal;
