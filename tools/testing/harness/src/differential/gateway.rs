//! Sends requests over the JSON gateway instead of gRPC.

use reeve_api::schema::Method;
use serde_json::Value;

use super::Routes;
use super::servers::Servers;

/// An error's code and message.
pub(super) type ErrorStatus = (i32, String);

/// Whether the gateway has a path for the method.
pub(super) fn has_path(routes: Routes, method: &Method) -> bool {
    path(routes, method).is_some()
}

fn path(routes: Routes, method: &Method) -> Option<&'static str> {
    let mut routes = routes.iter();
    routes
        .find(|(_, known)| *known == method.path)
        .map(|(path, _)| *path)
}

/// Sends the request to the selected member. For a stream, returns the first response.
pub(super) fn call(
    servers: &mut Servers,
    token: Option<&str>,
    method: &Method,
    request: &Value,
) -> Result<Value, ErrorStatus> {
    let path = path(servers.routes, method).expect("the method has no gateway path");
    let header = token.map(|token| format!("Authorization: {token}"));
    let headers: Vec<&str> = header.as_deref().into_iter().collect();
    let path = format!("/v3/{path}");
    let response = servers
        .http()
        .request("POST", &path, &headers, &request.to_string());
    let first = response.body.lines().next().unwrap_or_default();
    let body: Value = serde_json::from_str(first)
        .unwrap_or_else(|error| panic!("the response of {path} is not JSON: {error}: {first:?}"));
    let failed = match body.get("error") {
        Some(error) if method.streams_responses => Some(error),
        _ if response.status != 200 => Some(&body),
        _ => None,
    };
    if let Some(error) = failed {
        let code = error["code"].as_i64().expect("not an integer") as i32;
        let text = error["message"].as_str().unwrap_or_default();
        return Err((code, text.to_owned()));
    }
    Ok(if method.streams_responses {
        body["result"].clone()
    } else {
        body
    })
}
