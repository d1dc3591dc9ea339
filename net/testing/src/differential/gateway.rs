//! Calls over the JSON gateway, in place of gRPC.

use reeve_api::schema::Method;
use serde_json::Value;

use super::Routes;
use super::servers::Servers;

/// Code and text of an error.
pub(super) type Refusal = (i32, String);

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

/// Sends the request; of a stream, the first answer counts.
pub(super) fn ask(
    servers: &mut Servers,
    token: Option<&str>,
    method: &Method,
    request: &Value,
) -> Result<Value, Refusal> {
    let path = path(servers.routes, method).expect("the gateway has a path for it");
    let header = token.map(|token| format!("Authorization: {token}"));
    let headers: Vec<&str> = header.as_deref().into_iter().collect();
    let path = format!("/v3/{path}");
    let answer = servers
        .http()
        .ask("POST", &path, &headers, &request.to_string());
    let first = answer.body.lines().next().unwrap_or_default();
    let said: Value = serde_json::from_str(first)
        .unwrap_or_else(|error| panic!("{path} answers no JSON: {error}: {first:?}"));
    let failed = match said.get("error") {
        Some(error) if method.streams_responses => Some(error),
        _ if answer.status != 200 => Some(&said),
        _ => None,
    };
    if let Some(error) = failed {
        let code = error["code"].as_i64().expect("a code") as i32;
        let text = error["message"].as_str().unwrap_or_default();
        return Err((code, text.to_owned()));
    }
    Ok(match method.streams_responses {
        true => said["result"].clone(),
        false => said,
    })
}
