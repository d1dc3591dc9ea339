//! The commands that close clients or change the log.

use super::members::Members;
use crate::context::Context;
use crate::failure::Failure;
use crate::go_text::readable;
use crate::options::LogLevel;
use crate::output::print_stderr;
use reeve_api::clientspb::{self as pb, clients_methods};
use reeve_cli::counted;
use reeve_platform::duration::format_duration;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::time::Duration;

const MAX_DURATION: Duration = Duration::from_secs(168 * 3600);

/// The users that a preview names. It counts all.
const NAMED_USERS: usize = 10;

/// The connections of a client on all members.
#[derive(Default)]
pub(super) struct Reach {
    pub(super) connections: u64,
    users: BTreeSet<String>,
}

impl Reach {
    /// Closes the client's connections, or only counts them.
    pub(super) async fn of(
        members: &mut Members,
        client: &pb::Selector,
        dry_run: bool,
    ) -> Result<Self, Failure> {
        let client = Some(client.clone());
        let request = pb::CloseRequest { client, dry_run };
        let responses =
            members.call::<pb::CloseResponse>(clients_methods::CLOSE, &request, Duration::ZERO);

        let mut reach = Reach::default();
        for (_, response) in responses.await? {
            reach.connections += response.connections;
            reach.users.extend(response.users);
        }
        Ok(reach)
    }

    pub(super) fn text(&self) -> String {
        let connections = counted(self.connections, "connection");
        if self.users.is_empty() {
            return connections;
        }

        let named = self.users.iter().take(NAMED_USERS);
        let mut names = Vec::from_iter(named.map(|user| readable(user.as_bytes())));
        names.extend((self.users.len() > NAMED_USERS).then(|| "...".to_owned()));
        let users = counted(self.users.len(), "user");
        format!("{connections} of {users} ({})", names.join(", "))
    }

    pub(super) fn json(&self) -> Value {
        json!({ "connections": self.connections, "users": self.users })
    }
}

/// The value of `--for`, rounded up.
pub(super) fn seconds(duration: Duration) -> Result<u32, Failure> {
    if duration > MAX_DURATION {
        return Err(Failure::arguments("--for must be at most 168h"));
    }
    Ok(duration.as_secs_f64().ceil() as u32)
}

fn confirm(preview: &str) -> Result<(), Failure> {
    print_stderr(preview);
    let mut answer = String::new();
    if std::io::stdin().is_terminal() {
        print_stderr("Close them? [y/N]");
        let read = std::io::stdin().read_line(&mut answer);
        read.map_err(|error| Failure::input(error.to_string()))?;
    }

    if matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
        return Ok(());
    }
    print_stderr("Nothing was closed. Pass --yes to close them without being asked.");
    Err(Failure::silent(1))
}

pub(super) async fn close(
    context: &Context,
    client: pb::Selector,
    is_dry_run: bool,
    is_confirmed: bool,
) -> Result<(), Failure> {
    let mut members = Members::connect(context).await?;
    if is_dry_run || !is_confirmed {
        let reach = Reach::of(&mut members, &client, true).await?;
        let preview = format!("The {client} has {}.", reach.text());
        if is_dry_run || reach.connections == 0 {
            return members.report_change(&preview, reach.json());
        }
        confirm(&preview)?;
    }

    let reach = Reach::of(&mut members, &client, false).await?;
    let text = format!(
        "Closed {}. To keep the client from returning, use `reevectl client limit`.",
        reach.text()
    );
    members.report_change(&text, reach.json())
}

pub(super) async fn log_client(
    context: &Context,
    client: pb::Selector,
    duration: Duration,
) -> Result<(), Failure> {
    let change = format!("The access log of the {client}");
    let request = pb::SetLogRequest {
        client: Some(client),
        seconds: seconds(duration)?,
        ..pb::SetLogRequest::default()
    };
    set_log(context, &request, &change).await
}

pub(in crate::commands) async fn set_log_level(
    context: &Context,
    options: &LogLevel,
) -> Result<(), Failure> {
    let request = pb::SetLogRequest {
        level: options.level.clone(),
        seconds: seconds(options.duration.duration.0)?,
        client: None,
    };
    let change = match request.seconds {
        0 => "The change of the log level".to_owned(),
        _ => format!("The log level {}", options.level),
    };
    set_log(context, &request, &change).await
}

async fn set_log(
    context: &Context,
    request: &pb::SetLogRequest,
    change: &str,
) -> Result<(), Failure> {
    let mut members = Members::connect(context).await?;
    let set = members.call::<pb::SetLogResponse>(clients_methods::SET_LOG, request, Duration::ZERO);
    set.await?;

    let duration = format_duration(Duration::from_secs(request.seconds.into()));
    let text = match request.seconds {
        0 => format!("{change} has ended on {}.", members.names()),
        _ => format!("{change} is on for {duration} on {}.", members.names()),
    };
    members.report_change(&text, json!({ "seconds": request.seconds }))
}
