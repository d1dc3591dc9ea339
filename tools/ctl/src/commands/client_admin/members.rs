//! Calls a method on every member, and keeps track of the members that are missed. This needs no quorum.

use crate::client::Client;
use crate::context::Context;
use crate::failure::Failure;
use crate::go_text::{printable_json, readable};
use crate::options::Format;
use crate::output::{print, print_stderr};
use futures_util::future::join_all;
use prost::Message;
use reeve_api::clientspb::{LimitsRequest, LimitsResponse, clients_methods};
use reeve_api::etcdserverpb::{self as pb, cluster_methods};
use reeve_cli::escape_controls;
use serde_json::{Value, json};
use std::time::Duration;
use tonic::Status;

/// How long a member may take to respond, unless `--command-timeout` is set. It first tries to confirm its auth state.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The members of a cluster.
pub(in crate::commands) struct Members {
    /// The name and a client of each member that has responded to every call so far.
    reached: Vec<(String, Client)>,
    missed: Vec<(String, Failure)>,
    timeout: Duration,
    pub(in crate::commands) is_json: bool,
}

/// The members that an endpoint knows, and its own ID.
async fn ask_endpoint(
    context: &Context,
    endpoint: &str,
) -> Result<(u64, Vec<pb::Member>), Failure> {
    let client = Client::for_member(&context.globals, &[endpoint.to_owned()]).await?;
    let request = pb::MemberListRequest::default();
    let response = client.call(cluster_methods::MEMBER_LIST, &request).await?;
    let list: pb::MemberListResponse = response.read()?;
    Ok((list.header.unwrap_or_default().member_id, list.members))
}

/// Connects to the first of the URLs behind which the member is.
async fn connect(context: &Context, id: u64, urls: Vec<String>) -> Result<Client, Failure> {
    let attempt = async |url: &String| {
        let client = Client::for_member(&context.globals, std::slice::from_ref(url)).await?;
        let request = LimitsRequest {};
        let call = client
            .inner()
            .call_decoded(clients_methods::LIMITS, &request);
        let response: LimitsResponse = call.await.map_err(Failure::of_extension)?;
        if response.member_id != id {
            return Err(Failure::error(format!(
                "{url} belongs to another member: add a URL of this member to --endpoints"
            )));
        }
        Ok(client.without_timeout())
    };

    let mut outcome = Err(Failure::error("it has never been started"));
    for url in &urls {
        outcome = attempt(url).await;
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}

impl Members {
    pub(in crate::commands) async fn connect(context: &Context) -> Result<Self, Failure> {
        let (display, globals) = (context.display()?, &context.globals);
        if !matches!(
            display.format,
            Format::Simple | Format::Table | Format::Json
        ) {
            return Err(display.unsupported());
        }

        let endpoints = globals.endpoints.iter();
        let answers = join_all(endpoints.clone().map(|url| ask_endpoint(context, url))).await;
        let listed = match answers.iter().min_by_key(|answer| answer.is_err()) {
            Some(answer) => answer.clone()?.1,
            None => return Err(Failure::arguments("no endpoints")),
        };

        // The configured endpoints come first, because an advertised URL may be unreachable from here.
        let urls = |member: &pb::Member| {
            let configured = endpoints.clone().zip(&answers).filter_map(|(url, answer)| {
                let (id, _) = answer.as_ref().ok()?;
                (*id == member.id && !member.client_ur_ls.contains(url)).then_some(url)
            });
            Vec::from_iter(configured.chain(&member.client_ur_ls).cloned())
        };
        let attempts = listed
            .iter()
            .map(|member| connect(context, member.id, urls(member)));
        let outcomes = join_all(attempts).await;

        let mut members = Members {
            reached: Vec::new(),
            missed: Vec::new(),
            timeout: globals
                .command_timeout
                .map_or(RESPONSE_TIMEOUT, |timeout| timeout.0),
            is_json: display.format == Format::Json,
        };
        for (member, outcome) in listed.iter().zip(outcomes) {
            let name = match member.name.as_str() {
                "" => format!("{:x}", member.id),
                name => readable(name.as_bytes()),
            };
            match outcome {
                Ok(client) => members.reached.push((name, client)),
                Err(failure) => members.missed.push((name, failure)),
            }
        }
        Ok(members)
    }

    /// Calls all members at once, with a request that takes `duration`. Returns their names and responses, and fails if there is none.
    pub(in crate::commands) async fn call<Response: Message + Default>(
        &mut self,
        method: &'static str,
        request: &impl Message,
        duration: Duration,
    ) -> Result<Vec<(String, Response)>, Failure> {
        let timeout = self.timeout.saturating_add(duration);
        let calls = self.reached.iter().map(|(_, client)| {
            tokio::time::timeout(timeout, client.inner().call_decoded(method, request))
        });
        let outcomes = join_all(calls).await;

        let mut responses = Vec::new();
        for ((name, client), outcome) in std::mem::take(&mut self.reached).into_iter().zip(outcomes)
        {
            match outcome.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response"))) {
                Ok(response) => {
                    responses.push((name.clone(), response));
                    self.reached.push((name, client));
                }
                Err(status) => self.missed.push((name, Failure::of_extension(status))),
            }
        }
        if !responses.is_empty() {
            return Ok(responses);
        }

        // If all members agree, the cause is the request or the caller's permissions.
        match self.missed.split_first() {
            Some(((_, first), rest)) if rest.iter().all(|(_, other)| other == first) => {
                Err(first.clone())
            }
            _ => {
                self.warn();
                Err(Failure::silent(1))
            }
        }
    }

    /// The names of the members that have responded.
    pub(in crate::commands) fn names(&self) -> String {
        Vec::from_iter(self.reached.iter().map(|(name, _)| name.as_str())).join(", ")
    }

    fn warn(&self) {
        for (name, failure) in &self.missed {
            print_stderr(&format!(
                "Missed {name}: {}",
                escape_controls(&failure.text)
            ));
        }
    }

    /// Prints the result in the chosen format, and names the members that were missed.
    pub(in crate::commands) fn print(&self, text: &str, mut json: Value) {
        if self.is_json {
            let missed = self.missed.iter();
            let missed =
                missed.map(|(name, failure)| json!({ "member": name, "error": failure.text }));
            json["members"] = Value::from_iter(self.reached.iter().map(|(name, _)| name.as_str()));
            json["missed"] = Value::from_iter(missed);
            print(printable_json(&json));
        } else {
            print(text.trim_end());
        }
        self.warn();
    }

    /// Like [`print`](Self::print), for a change. It fails if a member was missed.
    pub(in crate::commands) fn report_change(
        &self,
        text: &str,
        json: Value,
    ) -> Result<(), Failure> {
        self.print(text, json);
        if self.missed.is_empty() {
            Ok(())
        } else {
            Err(Failure::silent(1))
        }
    }
}
