//! `backup`: scheduled snapshots. Scheduling, verification and storage are implemented in `reeve-backup`.

use super::snapshot::download_snapshot;
use super::{Context, current_member};
use crate::client::Client;
use crate::failure::Failure;
use reeve_api::etcdserverpb::{StatusRequest, StatusResponse, maintenance_methods};
use reeve_backup::{ClusterLabel, Fetched, Job, Options};
use std::io::Write;

pub(super) async fn run(context: &Context, options: Options, job: &Job) -> Result<(), Failure> {
    // Prompt for the password now, because later backups run unattended.
    context.globals.login()?;
    crate::signals::remove_files_on_signal()?;

    let fetch = async |file: &mut dyn Write| {
        let fetched = async {
            // Log in for each backup, because tokens expire in between.
            let (client, freshness) = current_member::choose(context).await?;
            let cluster = label(context, &client).await?;
            download_snapshot(&client, file).await?;
            Ok(Fetched { cluster, freshness })
        };
        fetched.await.map_err(|failure: Failure| failure.text)
    };
    let identify = async || {
        let client = current_member::connect(context).await.ok()?;
        label(context, &client).await.ok()
    };
    let created = reeve_backup::run(options, job, identify, fetch).await;
    created.map_err(|error| Failure::error(error.to_string()))
}

pub(super) async fn label(context: &Context, client: &Client) -> Result<ClusterLabel, Failure> {
    if let Some(identity) = client.cluster_identity().await {
        return Ok(ClusterLabel(identity));
    }
    let status = client.call(maintenance_methods::STATUS, &StatusRequest {});
    let header = status.await?.read::<StatusResponse>()?.header;
    let cluster_id = header.unwrap_or_default().cluster_id;
    Ok(ClusterLabel::of_endpoints(
        cluster_id,
        &context.globals.endpoints,
    ))
}
