//! `backup`: scheduled snapshots. Scheduling, verification and storage are implemented in `reeve-backup`.

use super::snapshot::download_snapshot;
use super::{Context, current_member};
use crate::client::Client;
use crate::failure::Failure;
use reeve_api::etcdserverpb::{StatusRequest, StatusResponse, maintenance_methods};
use reeve_backup::{ClusterLabel, Job, Options};
use reeve_cli::client::save_snapshot;
use std::fs::{self, File};
use std::path::Path;

pub(super) async fn run(context: &Context, options: Options, job: &Job) -> Result<(), Failure> {
    // Prompt for the password now, because later backups run unattended.
    context.globals.login()?;
    let work_directory = options.work_dir.clone();
    let fetch = async |path: &Path| {
        let fetched = async {
            // Log in for each backup, because tokens expire in between.
            let client = current_member::connect(context).await?;
            let cluster = label(context, &client).await?;
            let file = if job.recipients.is_empty() {
                fetch(client, path).await?
            } else {
                fetch_unnamed(&client, path, work_directory.as_deref()).await?
            };
            Ok((cluster, file))
        };
        fetched.await.map_err(|failure: Failure| failure.text)
    };
    let identify = async || {
        let client = current_member::connect(context).await.ok()?;
        label(context, &client).await.ok()
    };
    let created = reeve_backup::run_for_cluster(options, job, identify, fetch).await;
    created.map_err(|error| Failure::error(error.to_string()))
}

async fn fetch(client: Client, path: &Path) -> Result<File, Failure> {
    let client = client.without_timeout();
    let has_progressed = std::cell::Cell::new(false);
    let saving = save_snapshot(client.inner(), path, |_, _| has_progressed.set(true));
    let saved = super::snapshot::until_stalled(&has_progressed, saving).await?;
    saved.map_err(Failure::error)?;
    File::open(path).map_err(|error| Failure::file(format!("{}: {error}", path.display())))
}

/// Downloads into a file without a name, so that unencrypted data never outlives the process.
async fn fetch_unnamed(
    client: &Client,
    path: &Path,
    work_directory: Option<&Path>,
) -> Result<File, Failure> {
    // A killed backup without encryption, or of release 0.2.0, leaves this file behind.
    let _ = fs::remove_file(path.with_added_extension("part"));
    let directory = work_directory.or(path.parent()).unwrap_or(path);
    let created = fs::create_dir_all(directory).and_then(|()| tempfile::tempfile_in(directory));
    let mut file =
        created.map_err(|error| Failure::file(format!("{}: {error}", directory.display())))?;
    download_snapshot(client, &mut file).await?;
    Ok(file)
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
