//! Code shared by `reevectl` and `reeveutl`: the client, atomic file creation, tables and sizes in etcd's format, and shell
//! completion. The proxies and `reeve-bench` also use its parsing of boolean flags.
//!
//! This crate is internal to Reeve, and its interface can change in any release.

mod atomic_file;
pub mod client;
mod completion;
mod go_booleans;
mod reorder;
mod signals;

pub use atomic_file::{AtomicFile, create_private_directory, remove_unfinished_files, sync_parent};
pub use completion::{Shell, completion};
pub use go_booleans::with_go_booleans;
pub use reeve_client::escape_controls;
pub use reorder::reordered;
pub use signals::ending_signals;

/// Renders a table in etcdctl's style.
#[must_use]
pub fn table(header: &[&str], rows: &[Vec<String>]) -> String {
    let header: Vec<String> = header
        .iter()
        .map(|name| name.to_uppercase().replace('_', " "))
        .collect();
    let width = |(column, name): (usize, &String)| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        let widest = cells.map(|cell| cell.chars().count()).max();
        widest.unwrap_or(0).max(name.len())
    };
    let widths: Vec<usize> = header.iter().enumerate().map(width).collect();
    let line = |left: &str, middle: &str, right: &str| {
        let dashes: Vec<String> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
        format!("{left}{}{right}\n", dashes.join(middle))
    };
    let joined = |cells: Vec<String>| format!("│{}│\n", cells.join("│"));
    let centred = header.iter().zip(&widths);
    let centred = centred.map(|(name, width)| format!(" {name:^width$} "));
    let mut text = line("┌", "┬", "┐") + &joined(centred.collect());
    if !rows.is_empty() {
        text += &line("├", "┼", "┤");
    }
    for row in rows {
        let right = row.iter().zip(&widths);
        let right = right.map(|(cell, width)| format!(" {cell:>width$} "));
        text += &joined(right.collect());
    }
    text + &line("└", "┴", "┘")
}

/// Formats a count with a noun that has a regular plural: "1 key", "2 keys".
#[must_use]
pub fn counted(count: impl std::fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    let suffix = if count == "1" { "" } else { "s" };
    format!("{count} {noun}{suffix}")
}

/// Parses one item of a comma-separated flag. Go reads such a flag as CSV, which removes the double quotes that an environment
/// file leaves around a value.
///
/// # Errors
/// None; the signature is that of a clap value parser.
pub fn list_item(text: &str) -> Result<String, std::convert::Infallible> {
    Ok(text.trim().trim_matches('"').to_owned())
}

pub use reeve_client::human_bytes;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_count_of_one_is_singular() {
        for (count, text) in [
            (0, "0 keys"),
            (1, "1 key"),
            (2, "2 keys"),
            (101, "101 keys"),
        ] {
            assert_eq!(counted(count, "key"), text);
        }
    }

    #[test]
    fn sizes_are_formatted_like_etcdutl() {
        let expected = [
            (7, "7 B"),
            (20_480, "20 kB"),
            (82_854_982, "83 MB"),
            (1_500_000, "1.5 MB"),
        ];
        for (bytes, text) in expected {
            assert_eq!(human_bytes(bytes), text);
        }
    }
}
