//! Checks that the flag table in docs/reference/flags.md matches the server.

use super::{flags::Flag, table::SECTIONS, without_effect};
use std::{fmt::Write as _, path::Path};

/// The markers around the table in the page.
const BEGIN: &str =
    "<!-- flags: written by REEVE_WRITE_DOCS=1 cargo test --workspace --lib settings_page -->\n";
const END: &str = "<!-- end of flags -->\n";

fn table() -> String {
    let mut out = String::new();
    for (section, flags) in SECTIONS.iter().filter(|(section, _)| !section.is_empty()) {
        let _ = write!(
            out,
            "\n### {section}\n\n| Flag | Default | Description |\n| --- | --- | --- |\n"
        );
        let (prefixed, flags): (Vec<&Flag>, Vec<_>) = flags.iter().partition(|flag| {
            let successor = flag.name.strip_prefix("experimental-");
            successor.is_some_and(|name| flag.help == format!("Former name of --{name}."))
        });

        for flag in flags {
            let default = match flag.default {
                "" => String::new(),
                text => format!("`{text}`"),
            };
            let state = match without_effect::reason(flag.name) {
                Some(reason) => format!(" No effect: {reason}."),
                None => String::new(),
            };
            let help = flag.help.replace('|', "\\|");
            let _ = writeln!(out, "| `--{}` | {default} | {help}{state} |", flag.name);
        }

        if !prefixed.is_empty() {
            let names = Vec::from_iter(prefixed.iter().map(|flag| format!("`--{}`", flag.name)));
            let _ = writeln!(
                out,
                "\nThese set the flag of the same name without `experimental-`: {}.",
                names.join(", ")
            );
        }
    }
    out.push('\n');
    out
}

#[test]
fn settings_page_matches_the_server() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/flags.md");
    let page = std::fs::read_to_string(&path).unwrap();
    let (before, rest) = page
        .split_once(BEGIN)
        .expect("flags.md has no start marker");
    let (found, after) = rest.split_once(END).expect("flags.md has no end marker");
    let table = table();
    if std::env::var_os("REEVE_WRITE_DOCS").is_some() {
        std::fs::write(&path, format!("{before}{BEGIN}{table}{END}{after}")).unwrap();
        return;
    }
    assert!(
        found == table,
        "docs/reference/flags.md is out of date: {BEGIN}"
    );
}
