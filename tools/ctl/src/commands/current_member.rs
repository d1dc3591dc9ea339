//! Chooses the member that a snapshot is taken from. A partitioned member still serves snapshots, but of outdated data.

use super::Context;
use crate::client::Client;
use crate::failure::Failure;
use crate::output::print_stderr;
use reeve_api::etcdserverpb::{RangeRequest, kv_methods};
use std::hash::{BuildHasher as _, RandomState};

/// Part of etcd's error for a request that only voters serve.
const NOT_FOR_LEARNER: &str = "not supported for learner";

/// Connects to one endpoint whose member has applied all writes that were acknowledged before this call. If all endpoints are
/// learners, which cannot confirm that, it uses one of them with a warning.
pub(super) async fn connect(context: &Context) -> Result<Client, Failure> {
    let mut endpoints = context.globals.endpoints.clone();
    // Spread the load of scheduled backups over the members.
    let random = RandomState::new();
    endpoints.sort_by_key(|endpoint| random.hash_one(endpoint));
    let (mut failures, mut learners) = (Vec::new(), Vec::new());
    for endpoint in &endpoints {
        // A client with several endpoints could switch to another member after the read.
        let client = Client::new(&context.globals, std::slice::from_ref(endpoint)).await;
        let failure = match client {
            Ok(client) => match read_linearizably(&client).await {
                Ok(()) => return Ok(client),
                Err(failure) if failure.text.contains(NOT_FOR_LEARNER) => {
                    learners.push(client);
                    failure
                }
                Err(failure) => failure,
            },
            Err(failure) => failure,
        };
        failures.push(format!("{endpoint}: {}", failure.text));
    }
    if learners.len() == endpoints.len()
        && let Some(learner) = learners.pop()
    {
        print_stderr("Warning: a learner cannot confirm that its data is current");
        return Ok(learner);
    }
    Err(Failure::error(format!(
        "no member can confirm that its data is current ({}); to save a member's data anyway, run `snapshot save` with only its \
         endpoint",
        failures.join("; ")
    )))
}

async fn read_linearizably(client: &Client) -> Result<(), Failure> {
    let request = RangeRequest {
        key: "health".into(),
        count_only: true,
        ..RangeRequest::default()
    };
    client.call(kv_methods::RANGE, &request).await.map(drop)
}
