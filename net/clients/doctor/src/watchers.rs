//! Reports the clients whose watchers lag.

use crate::finding::{Finding, Severity};
use crate::metrics;
use crate::phrase::phrase;
use crate::reported::LAGGING_STREAMS;
use crate::state::{LaggingClient, Member};
use reeve_client::escape_controls;

/// The number of the member's watch streams that lag because of their clients.
#[must_use]
pub fn lagging_streams(member: &Member) -> usize {
    let count = metrics::value(member.metrics().unwrap_or_default(), LAGGING_STREAMS);
    count.unwrap_or(0.0) as usize
}

pub(crate) fn finding(member: &Member) -> Option<Finding> {
    let (name, count) = (member.display_name(), lagging_streams(member));
    if count == 0 {
        return None;
    }

    // The metrics need no login, so they name no client.
    let Some(client) = &member.most_lagging_client else {
        let text = phrase!(
            "lagging-streams",
            "watchers on {name} lag, because their clients read too slowly or not at all (streams: {count})",
            name = name,
            count = count
        );
        let advice = phrase!(
            "list-lagging-clients",
            "`reevectl client list --sort lag` names the clients, and so does the member's log. The command needs the root role."
        );
        return Some(Finding::new(Severity::Warning, text, advice));
    };

    let text = phrase!(
        "lagging-client",
        "a watcher of {client} on {name} lags by {revisions} revisions, because that client reads too slowly or not at all (lagging streams: {count})",
        client = describe(client),
        name = name,
        revisions = client.revisions,
        count = count
    );
    let advice = phrase!(
        "fix-or-close-client",
        "A compaction will cancel the watcher. Fix or restart the client, or run `reevectl client close --address {address}`. `reevectl client list --sort lag` shows all of them.",
        address = escape_controls(&client.address)
    );
    Some(Finding::new(Severity::Warning, text, advice))
}

fn describe(client: &LaggingClient) -> String {
    escape_controls(&match client.names.as_slice() {
        [] => client.address.clone(),
        names => format!("{} ({})", client.address, names.join(", ")),
    })
}
