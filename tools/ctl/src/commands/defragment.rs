//! `defrag`: defragments one endpoint after the other.

use super::targets::{client_among, endpoints_and_cluster_id};
use crate::client::Client;
use crate::context::Context;
use crate::failure::Failure;
use crate::output::{print, print_stderr};
use reeve_api::etcdserverpb::{self as pb, maintenance_methods};
use std::time::Instant;

pub(super) async fn run(context: &Context, cluster: bool) -> Result<(), Failure> {
    let mut failures = 0;
    let (urls, cluster_id) = endpoints_and_cluster_id(context, cluster).await?;
    for endpoint in &urls {
        let client = client_among(context, endpoint, urls.len()).await?;
        let started = Instant::now();
        let request = pb::DefragmentRequest::default();
        let done = async {
            let client = client?;
            if let Some(expected) = cluster_id {
                check_cluster_id(&client, expected).await?;
            }
            let client = client.for_whole_store(&context.globals);
            client.call(maintenance_methods::DEFRAGMENT, &request).await
        };
        let done = done.await;

        let took = reeve_platform::duration::format_duration(started.elapsed());
        match done {
            Ok(_) => print(format!(
                "Finished defragmenting etcd member[{endpoint}]. took {took}"
            )),
            Err(failure) => {
                let text = failure.text;
                print_stderr(&format!(
                    "Failed to defragment etcd member[{endpoint}]. took {took}. ({text})"
                ));
                failures += 1;
            }
        }
    }

    match failures {
        0 => Ok(()),
        _ => Err(Failure::silent(1)),
    }
}

/// Fails if the client's endpoint is not in the `expected` cluster, as can happen with an advertised URL such as `localhost:2379`.
async fn check_cluster_id(client: &Client, expected: u64) -> Result<(), Failure> {
    let request = pb::StatusRequest::default();
    let response = client.call(maintenance_methods::STATUS, &request).await?;
    let status: pb::StatusResponse = response.read()?;
    match status.header.map(|header| header.cluster_id) {
        Some(found) if found != expected => Err(Failure::error(format!(
            "the URL leads to another cluster, {found:x}: use --endpoints instead of --cluster"
        ))),
        _ => Ok(()),
    }
}
