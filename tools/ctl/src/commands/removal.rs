//! Safeguards for `del`: `--dry-run`, and a confirmation prompt for large deletions.

use super::pages::{Pages, count_without_retry};
use crate::client::Client;
use crate::failure::Failure;
use crate::go_text::readable;
use crate::output::{Text, print, print_stderr};
use crate::program_name::is_etcdctl;
use reeve_api::etcdserverpb as pb;
use std::io::{IsTerminal as _, Write as _};
use std::os::fd::AsFd as _;
use std::time::Duration;
use tokio::net::unix::pipe::Receiver;

/// On a terminal, deleting more keys than this requires confirmation.
const CONFIRMATION_THRESHOLD: u64 = 100;

/// A script with a terminal never answers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// Prints the keys that would be deleted.
pub(super) async fn show(client: &Client, request: &pb::DeleteRangeRequest) -> Result<(), Failure> {
    let range = (request.key.clone(), request.range_end.clone());
    let mut pages = Pages::new(client, range, 0).without_values();
    let mut total = 0;
    loop {
        let page = pages.next().await?;
        if page.is_empty() {
            break;
        }
        let mut text = Text::default();
        page.iter().for_each(|kv| text.line(readable(&kv.key)));
        text.print();
        total += page.len();
    }
    let keys = if total == 1 { "key" } else { "keys" };
    print(format!("{total} {keys} would be deleted"));
    Ok(())
}

/// On a terminal, asks for confirmation before deleting many keys. etcdctl never asks.
pub(super) async fn confirm(
    client: &Client,
    request: &pb::DeleteRangeRequest,
) -> Result<(), Failure> {
    let is_terminal = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
    if request.range_end.is_empty() || !is_terminal || is_etcdctl() {
        return Ok(());
    }

    let range = (request.key.clone(), request.range_end.clone());
    // A user may have permission to delete keys but not to read them.
    let what = match count_without_retry(client, range).await {
        Ok(..=CONFIRMATION_THRESHOLD) => return Ok(()),
        Ok(count) => format!("{count} keys"),
        Err(_) => "An unknown number of keys".to_owned(),
    };
    let mut out = std::io::stdout();
    let _ = write!(out, "{what} will be deleted. Continue? [y/N] ");
    let _ = out.flush();

    // The terminal becomes readable with a whole line. Reading it earlier would stop a background process for good.
    let stdin = std::io::stdin().as_fd().try_clone_to_owned();
    if let Ok(stdin) = stdin.and_then(Receiver::from_owned_fd_unchecked)
        && tokio::time::timeout(ANSWER_TIMEOUT, stdin.readable())
            .await
            .is_err()
    {
        print("");
        let text = "no answer within a minute, so nothing was deleted: pass --yes to delete without a prompt";
        return Err(Failure::error(text));
    }

    let mut line = String::new();
    let read = std::io::stdin().read_line(&mut line);
    read.map_err(|error| Failure::input(error.to_string()))?;
    match line.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => {
            print_stderr("Nothing was deleted.");
            Err(Failure::silent(1))
        }
    }
}
