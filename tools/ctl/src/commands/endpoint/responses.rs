//! Collects the response of each endpoint to one request.

use crate::client::Client;
use crate::commands::targets::{client_among, endpoints};
use crate::context::Context;
use crate::failure::Failure;
use crate::go_json::{self, OrderedObject};
use crate::output::print_stderr;
use crate::response::RawResponse;
use futures_util::future::join_all;
use reeve_api::etcdserverpb::maintenance_methods;
use reeve_api::schema::method;

async fn call_endpoint(
    context: &Context,
    mut client: Client,
    path: &'static str,
    request: &impl prost::Message,
) -> Result<RawResponse, Failure> {
    if path == maintenance_methods::HASH_KV {
        client = client.for_whole_store(&context.globals);
    }
    client.call(path, request).await
}

/// Sends a request to each endpoint and reports failures on stderr. Returns the responses and the last failure.
pub(super) async fn call_each(
    context: &Context,
    cluster: bool,
    path: &'static str,
    request: &impl prost::Message,
    what: &str,
) -> Result<(Vec<(String, RawResponse)>, Option<Failure>), Failure> {
    let (mut responses, mut failed) = (Vec::new(), None);
    let endpoints = endpoints(context, cluster).await?;
    let calls = endpoints.iter().map(async |endpoint| {
        Ok::<_, Failure>(
            match client_among(context, endpoint, endpoints.len()).await? {
                Ok(client) => call_endpoint(context, client, path, request).await,
                Err(failure) => Err(failure),
            },
        )
    });
    let results = join_all(calls).await;

    for (endpoint, response) in endpoints.into_iter().zip(results) {
        match response? {
            Ok(response) => responses.push((endpoint, response)),
            Err(failure) => {
                let text = &failure.text;
                print_stderr(&format!(
                    "Failed to get the {what} of endpoint {endpoint} ({text})"
                ));
                failed = Some(failure);
            }
        }
    }
    Ok((responses, failed))
}

/// Formats the responses as a JSON array.
pub(super) fn json(responses: &[(String, RawResponse)], name: &str) -> Result<String, Failure> {
    let mut objects = Vec::new();
    for (endpoint, response) in responses {
        let object = go_json::decode_response(response.path, &response.bytes)?;
        let Some(method) = method(response.path) else {
            continue;
        };
        let object = OrderedObject::default()
            .with("Endpoint", go_json::escaped(&endpoint.as_str().into()))
            .with(name, go_json::text(&object, method.response));
        objects.push(object.to_string());
    }

    // Go encodes a nil slice as `null`.
    Ok(if objects.is_empty() {
        "null".to_owned()
    } else {
        format!("[{}]", objects.join(","))
    })
}
