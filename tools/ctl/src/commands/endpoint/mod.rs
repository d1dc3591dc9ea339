//! The `endpoint` commands, which query each endpoint separately.

mod hash;
mod health;
mod responses;
mod status;

use crate::context::Context;
use crate::failure::Failure;
use crate::options::EndpointCommand;

pub(super) async fn run(
    context: &Context,
    cluster: bool,
    command: EndpointCommand,
) -> Result<(), Failure> {
    match command {
        EndpointCommand::Health { .. } => health::run(context, cluster).await,
        EndpointCommand::Status { .. } => status::run(context, cluster).await,
        EndpointCommand::Hashkv { rev, .. } => hash::run(context, cluster, rev).await,
    }
}
