//! Safeguards for `del`: `--dry-run`, and a confirmation prompt for large deletions.

use super::pages::{Pages, count};
use crate::client::Client;
use crate::failure::Failure;
use crate::go_text::readable;
use crate::output::{Text, print, print_stderr};
use reeve_api::etcdserverpb as pb;
use std::io::{IsTerminal as _, Write as _};

/// On a terminal, deleting more keys than this requires confirmation.
const CONFIRMATION_THRESHOLD: u64 = 100;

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

/// On a terminal, asks for confirmation before deleting many keys. Scripts are never prompted, as with etcdctl.
pub(super) async fn confirm(
    client: &Client,
    request: &pb::DeleteRangeRequest,
) -> Result<(), Failure> {
    let is_terminal = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
    if request.range_end.is_empty() || !is_terminal {
        return Ok(());
    }
    let range = (request.key.clone(), request.range_end.clone());
    // A user may have permission to delete keys but not to read them.
    let what = match count(client, range).await {
        Ok(..=CONFIRMATION_THRESHOLD) => return Ok(()),
        Ok(count) => format!("{count} keys"),
        Err(_) => "An unknown number of keys".to_owned(),
    };
    let mut out = std::io::stdout();
    let _ = write!(out, "{what} will be deleted. Continue? [y/N] ");
    let _ = out.flush();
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
