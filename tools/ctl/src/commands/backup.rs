//! `backup`: scheduled snapshots. Scheduling, verification and storage are implemented in `reeve-backup`.

use super::Context;
use crate::failure::Failure;
use reeve_backup::{Options, Recipients};
use reeve_cli::client::save_snapshot;
use std::path::Path;

pub(super) async fn run(
    context: &Context,
    options: Options,
    recipients: &Recipients,
) -> Result<(), Failure> {
    // Prompt for the password now, because later backups run unattended.
    context.globals.login()?;
    let fetch = async |path: &Path| {
        // Log in for each backup, because tokens expire in between.
        let connected = super::current_member::connect(context).await;
        let client = connected.map_err(|failure| failure.text)?;
        let client = client.without_timeout();
        save_snapshot(client.inner(), path, |_, _| {})
            .await
            .map(drop)
    };
    let created = reeve_backup::run_encrypted(options, recipients, fetch).await;
    created.map_err(|error| Failure::error(error.to_string()))
}
