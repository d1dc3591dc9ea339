//! Reports the clients whose watchers lag.

use crate::finding::{Finding, Severity};
use crate::metrics;
use crate::phrase::phrase;
use crate::reported::{COMPACTED_REVISION, LAGGING_BACKUPS, LAGGING_STREAMS, REVISION};
use crate::state::Member;
use reeve_client::escape_controls;

fn count(member: &Member, metric: &str) -> usize {
    metrics::value(member.metrics().unwrap_or_default(), metric).unwrap_or(0.0) as usize
}

/// The number of the member's watch streams that lag because of their clients, apart from those of backups.
#[must_use]
pub fn lagging_streams(member: &Member) -> usize {
    count(member, LAGGING_STREAMS).saturating_sub(lagging_backups(member))
}

pub(crate) fn lagging_backups(member: &Member) -> usize {
    count(member, LAGGING_BACKUPS)
}

pub(crate) fn findings(member: &Member) -> impl Iterator<Item = Finding> {
    backup(member).into_iter().chain(client(member))
}

fn backup(member: &Member) -> Option<Finding> {
    (lagging_backups(member) > 0).then(|| {
        let text = phrase!(
            "lagging-backup",
            "the continuous backup lags: its archiver reads from {name} too slowly, or not at all",
            name = member.display_name()
        );
        let advice = phrase!(
            "check-lagging-archiver",
            "Check the host and the log of `reevectl backup --continuous`. A compaction that overtakes it leaves a gap in the backup."
        );
        Finding::new(Severity::Warning, text, advice)
    })
}

fn client(member: &Member) -> Option<Finding> {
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
        client = describe(&client.address, &client.names),
        name = name,
        revisions = client.revisions,
        count = count
    );

    // The member cancels an overtaken watcher only once its client reads again.
    let value = |metric| metrics::value(member.metrics()?, metric);
    let kept = value(REVISION).zip(value(COMPACTED_REVISION));
    let outlook = if kept
        .is_some_and(|(revision, compacted)| revision - (client.revisions as f64) + 1.0 < compacted)
    {
        phrase!(
            "already-overtaken",
            "A compaction has overtaken the watcher."
        )
    } else {
        phrase!("will-be-overtaken", "A compaction will cancel the watcher.")
    };
    let advice = phrase!(
        "fix-or-close-client",
        "{outlook} Fix or restart the client, or run `reevectl client close --address {address}`. `reevectl client list --sort lag` shows all of them.",
        outlook = outlook,
        address = escape_controls(&client.address)
    );
    Some(Finding::new(Severity::Warning, text, advice))
}

/// A client's address with those of its names that are set, in a form that is safe to print.
pub(crate) fn describe<'a>(address: &str, names: impl IntoIterator<Item = &'a String>) -> String {
    let names = names.into_iter().map(String::as_str);
    let mut names = Vec::from_iter(names.filter(|name| !name.is_empty()));
    names.dedup();
    escape_controls(&match names.as_slice() {
        [] => address.to_owned(),
        names => format!("{address} ({})", names.join(", ")),
    })
}
