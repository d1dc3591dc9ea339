//! The commands that act on clients or on the log.

use super::members::Members;
use crate::context::Context;
use crate::failure::Failure;
use crate::go_text::readable;
use crate::options::{LimitClient, LogLevel};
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
struct Reach {
    connections: u64,
    users: BTreeSet<String>,
}

impl Reach {
    /// Closes the client's connections, or only counts them.
    async fn of(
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

    fn text(&self) -> String {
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

    fn json(&self) -> Value {
        json!({ "connections": self.connections, "users": self.users })
    }
}

/// The value of `--for`, rounded up.
fn seconds(duration: Duration) -> Result<u32, Failure> {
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

pub(super) async fn limit(context: &Context, options: &LimitClient) -> Result<(), Failure> {
    let (client, rate) = (options.client.selector(), |per_second| pb::Rate {
        per_second,
    });
    let limit = pb::Limit {
        client: Some(client.clone()),
        requests: options.requests.map(rate),
        bytes: options.bytes.map(|bytes| rate(bytes.0)),
        seconds: seconds(options.duration.0)?,
        ..pb::Limit::default()
    };
    if limit.seconds == 0 {
        let text = "--for must be at least 1s: `reevectl client unlimit` lifts a limit";
        return Err(Failure::arguments(text));
    }

    let mut members = Members::connect(context).await?;
    let reach = Reach::of(&mut members, &client, true).await?;
    let request = pb::SetLimitRequest {
        limit: Some(limit.clone()),
    };
    let set =
        members.call::<pb::SetLimitResponse>(clients_methods::SET_LIMIT, &request, Duration::ZERO);
    set.await?;

    // The members refuse an unknown user, but cannot know which addresses and certificates exist.
    if reach.connections == 0 && client.user.is_empty() {
        print_stderr(&format!(
            "Warning: the {client} is not connected: check its spelling."
        ));
    }

    let text = format!(
        "The {limit} for {} on {}. It has {} now.\nA member that restarts forgets the limit.",
        format_duration(options.duration.0),
        members.names(),
        reach.text(),
    );
    members.report_change(&text, reach.json())
}

pub(super) async fn unlimit(
    context: &Context,
    client: Option<pb::Selector>,
) -> Result<(), Failure> {
    let mut members = Members::connect(context).await?;
    let request = pb::LiftLimitRequest { client };
    let responses = members.call::<pb::LiftLimitResponse>(
        clients_methods::LIFT_LIMIT,
        &request,
        Duration::ZERO,
    );

    let responses = responses.await?;
    let lifted = responses.iter().map(|(_, response)| response.lifted).max();
    let text = match lifted.unwrap_or(0) {
        0 => "No such limit is in force. `reevectl client limits` lists them.".to_owned(),
        count => format!("Lifted {} on {}.", counted(count, "limit"), members.names()),
    };
    members.report_change(&text, json!({ "lifted": lifted }))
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
