//! `backup`: snapshots on a schedule. The schedule, the checks and the places are `reeve-backup`'s.

use super::Context;
use crate::failure::Failure;
use reeve_backup::Options;
use reeve_cli::client::save_snapshot;
use std::path::Path;

pub(super) async fn run(context: &Context, options: Options) -> Result<(), Failure> {
    // Nobody is there to be asked later.
    context.globals.login()?;
    let fetch = async |path: &Path| {
        // A login ends long before the next backup is due.
        let connected = context.connect().await;
        let (client, _) = connected.map_err(|failure| failure.text)?;
        let client = client.without_timeout();
        save_snapshot(client.plain(), path, |_, _| {})
            .await
            .map(drop)
    };
    let made = reeve_backup::run(options, fetch).await;
    made.map_err(|error| Failure::error(error.to_string()))
}
