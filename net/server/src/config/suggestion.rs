//! Suggests the flag or command that a mistyped word was meant to be.

use super::table::SECTIONS;

const COMMANDS: [&str; 6] = [
    "gateway",
    "grpc-proxy",
    "help",
    "local",
    "rebuild",
    "version",
];

/// The documented flag that is closest to `word`, if any is close.
pub(super) fn similar_flag(word: &str) -> Option<&'static str> {
    let flags = SECTIONS.iter().flat_map(|(_, flags)| *flags);
    let documented = flags.filter(|flag| !flag.help.is_empty());
    let names = documented.map(|flag| flag.name).chain(["help", "version"]);
    closest(&word.to_lowercase().replace('_', "-"), names)
}

/// The end of the error for an unknown flag; empty without a suggestion.
pub(super) fn for_flag(word: &str) -> String {
    similar_flag(word).map_or_else(String::new, |flag| format!("\nDid you mean --{flag}?"))
}

/// The end of the error for an argument that is not a flag; empty without a suggestion.
pub(super) fn for_argument(word: &str) -> String {
    match closest(word, COMMANDS.into_iter()) {
        Some(command) => format!("\nDid you mean `reeve {command}`?"),
        None => for_flag(word.split('=').next().unwrap_or(word)),
    }
}

/// Allows one edit per four characters, and three at most.
fn closest(word: &str, names: impl Iterator<Item = &'static str>) -> Option<&'static str> {
    let max_edits = (word.len() / 4).min(3);
    let names = names.filter(|name| name.len().abs_diff(word.len()) <= max_edits);
    let distances = names.map(|name| (strsim::osa_distance(word, name), name));
    let (edits, name) = distances.min()?;
    (edits <= max_edits).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_close_names_are_suggested() {
        for (word, flag) in [
            ("datadir", Some("data-dir")),
            ("DATA_DIR", Some("data-dir")),
            ("listen-client-url", Some("listen-client-urls")),
            ("nmae", Some("name")),
            ("nope", None),
            ("", None),
        ] {
            assert_eq!(similar_flag(word), flag, "{word}");
        }
        assert_eq!(for_argument("locl"), "\nDid you mean `reeve local`?");
        assert_eq!(for_argument("data-dir=a"), "\nDid you mean --data-dir?");
        assert_eq!(for_argument("false"), "");
    }
}
