//! `/debug/vars`: process information in the format of Go's `expvar`.

use super::Source;
use crate::protocols::http::{Request, Response};
use reeve_platform::process;

pub(super) async fn vars(source: &dyn Source, request: &Request) -> Response {
    if request.method != "GET" {
        return Response::method_not_allowed("GET");
    }
    let arguments = serde_json::Value::from([program()]);
    let (files, memory) = (process::open_file_limit(), process::resident_bytes());
    let body = format!(
        "{{\n\"cmdline\": {arguments},\n\"file_descriptor_limit\": {files},\n\
         \"memstats\": {{\"Sys\":{memory},\"Alloc\":{memory}}},\n\"raft.status\": {}\n}}\n",
        source.raft_status()
    );
    Response::new(200, "application/json; charset=utf-8", body)
}

/// Stands in for the command line, because any caller can read it, and arguments such as a discovery token are secret.
pub(super) fn program() -> String {
    let program = std::env::args_os().next().unwrap_or_default();
    program.to_string_lossy().into_owned()
}
