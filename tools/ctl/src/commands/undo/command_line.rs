//! The commands that an undo prints: to resume it, and to undo it.

use crate::go_text::is_printable;
use crate::options::{ExpiredLeases, LiveLeases, Undo};

/// The flags that select the same earlier state again. `target` is the one with the revisions.
pub(super) fn source_flags(options: &Undo, target: String, history: Option<String>) -> Vec<String> {
    let mut flags = vec![target];
    let read = &options.read;
    for (flag, value) in [
        ("from", &options.from),
        ("history", &history),
        ("s3-endpoint", &read.s3.s3_endpoint),
        ("s3-region", &read.s3.s3_region),
    ] {
        flags.extend(value.iter().map(|value| format!("--{flag}={value}")));
    }
    flags.extend(
        read.identity
            .iter()
            .map(|path| format!("--identity={}", path.display())),
    );
    if options.expired_leases == ExpiredLeases::Detach {
        flags.push("--expired-leases=detach".to_owned());
    }
    flags
}

/// An `undo` command for the same keys. It has no connection flags, which may contain a password.
pub(super) fn command(options: &Undo, mut words: Vec<String>) -> String {
    if let Some(name) = &options.kubernetes_namespace {
        words.push(format!("--kubernetes-namespace={name}"));
    }
    if options.kubernetes_prefix != "/registry" {
        words.push(format!("--kubernetes-prefix={}", options.kubernetes_prefix));
    }
    for (is_set, flag) in [
        (options.exact, "--exact"),
        (
            options.live_leases == LiveLeases::Restore,
            "--live-leases=restore",
        ),
        (
            options.ignore_garbage_collector,
            "--ignore-garbage-collector",
        ),
    ] {
        words.extend(is_set.then(|| flag.to_owned()));
    }
    let assumed = options.assume_encryption_key.iter();
    words.extend(assumed.map(|key| format!("--assume-encryption-key={key}")));
    if options
        .prefixes
        .iter()
        .any(|prefix| prefix.starts_with('-'))
    {
        words.push("--".to_owned());
    }
    let words: Vec<String> = words
        .iter()
        .chain(&options.prefixes)
        .map(|word| shell_quoted(word))
        .collect();
    format!("reevectl undo {}", words.join(" "))
}

fn shell_quoted(word: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:=@,+".contains(&byte);
    if !word.is_empty() && word.bytes().all(is_plain) {
        word.to_owned()
    } else if is_printable(word) {
        format!("'{}'", word.replace('\'', r"'\''"))
    } else {
        format!("$'{}'", word.as_bytes().escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_commands_are_safe_to_paste() {
        for (word, quoted) in [
            ("app/a-1", "app/a-1"),
            ("", "''"),
            ("$(id) it's", r"'$(id) it'\''s'"),
            ("a\n'\u{1b}", r"$'a\n\'\x1b'"),
        ] {
            assert_eq!(shell_quoted(word), quoted);
        }
    }
}
