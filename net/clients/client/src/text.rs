//! Text for messages.

use std::io;

/// Replaces control characters other than newline and tab with U+FFFD, so that untrusted text cannot control a terminal.
#[must_use]
pub fn escape_controls(text: &str) -> String {
    let is_unsafe = |character: char| character.is_control() && !matches!(character, '\n' | '\t');
    text.replace(is_unsafe, "\u{fffd}")
}

/// Fails if a server's first bytes on a plaintext connection are a TLS alert. No HTTP/2 server starts with them.
///
/// # Errors
/// An error of kind [`io::ErrorKind::InvalidData`] that names the remedy.
pub fn check_not_tls(first_bytes: &[u8]) -> io::Result<()> {
    const ALERT_RECORD: [u8; 2] = [21, 3];
    if first_bytes.starts_with(&ALERT_RECORD) {
        let text = "the server accepts only TLS: use an https:// endpoint, and --cacert if its CA is private";
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    Ok(())
}

/// Formats an OS error as Go does: with a lowercase initial and without the error number.
#[must_use]
pub fn describe_io_error(error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::TimedOut && error.raw_os_error().is_none() {
        return "i/o timeout".to_owned();
    }
    let text = error.to_string();
    let text = text.split(" (os error ").next().unwrap_or_default();
    let mut characters = text.chars();
    let first = characters
        .next()
        .map(|initial| initial.to_ascii_lowercase());
    first.into_iter().chain(characters).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_replaced() {
        assert_eq!(
            escape_controls("a\x1b[2J\u{9b}b\r\nc"),
            "a\u{fffd}[2J\u{fffd}b\u{fffd}\nc"
        );
    }

    #[test]
    fn os_errors_omit_the_error_number() {
        let missing = std::fs::read("/nowhere/file").unwrap_err();
        assert_eq!(describe_io_error(&missing), "no such file or directory");
        assert_eq!(describe_io_error(&io::Error::other("TLS")), "tLS");
        let late = io::Error::new(io::ErrorKind::TimedOut, "deadline has elapsed");
        assert_eq!(describe_io_error(&late), "i/o timeout");
    }
}
