//! `client` and `log-level`: show and control the clients of all members.

mod control;
mod limit;
mod list;
mod members;
mod print;

pub(super) use control::set_log_level;

pub(super) use members::Members;

use crate::context::Context;
use crate::failure::Failure;
use crate::options::ClientCommand;

pub(super) async fn run(context: &Context, command: ClientCommand) -> Result<(), Failure> {
    match command {
        ClientCommand::List(options) => list::list(context, &options).await,
        ClientCommand::Show { client, limit } => {
            list::show(context, client.selector(), limit).await
        }
        ClientCommand::Close {
            client,
            dry_run,
            yes,
        } => control::close(context, client.selector(), dry_run, yes).await,
        ClientCommand::Limit(options) => limit::set(context, &options).await,
        ClientCommand::Unlimit {
            client,
            all,
            permanent,
        } => limit::lift(context, (!all).then(|| client.selector()), permanent).await,
        ClientCommand::Limits => list::limits(context).await,
        ClientCommand::Log { client, duration } => {
            control::log_client(context, client.selector(), duration.duration.0).await
        }
    }
}
