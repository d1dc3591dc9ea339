//! What has gone wrong, for people: in the words of etcd's client.

use std::error::Error;
use std::io;
use tonic::{Code, Status};

/// What the client is told when its time is over.
const TIME_IS_OVER: &str = "context deadline exceeded";

/// Nobody was reached in time; the text is the last thing that stood in the way.
#[derive(Debug, thiserror::Error)]
#[error("{TIME_IS_OVER} ({0})")]
pub(crate) struct Unreached(pub(crate) String);

/// Text that somebody else has chosen, in which nothing steers a terminal. Lines stay lines.
#[must_use]
pub fn escape_controls(text: &str) -> String {
    let steers = |letter: char| letter.is_control() && !matches!(letter, '\n' | '\t');
    text.replace(steers, "\u{fffd}")
}

/// An error of the system in the words that Go's programs have for it: without its number.
#[must_use]
pub fn describe_io_error(error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::TimedOut && error.raw_os_error().is_none() {
        return "i/o timeout".to_owned();
    }
    let text = error.to_string();
    let text = text.split(" (os error ").next().unwrap_or_default();
    let mut letters = text.chars();
    let first = letters.next().map(|it| it.to_ascii_lowercase());
    first.into_iter().chain(letters).collect()
}

/// Whether a failure means that the server could not be asked.
#[must_use]
pub fn is_unavailable(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Cancelled)
        || is_caused_by::<Unreached>(status)
}

/// A server's answer as etcd's client shows it: its own words, or else with the code.
#[must_use]
pub fn describe_status(status: &Status) -> String {
    let text = escape_controls(status.message());
    let is_known = text.starts_with("etcdserver: ") && text != "etcdserver: unknown method";
    match status.code() {
        _ if is_known => text,
        Code::DeadlineExceeded if is_caused_by::<Unreached>(status) => text,
        Code::DeadlineExceeded => TIME_IS_OVER.to_owned(),
        Code::OutOfRange => match too_long(&text) {
            Some((bytes, most)) => format!(
                "rpc error: code = ResourceExhausted desc = grpc: received message larger than max ({bytes} vs. {most})"
            ),
            None => format!("rpc error: code = OutOfRange desc = {text}"),
        },
        // The transport's own words say nothing.
        code if text == "transport error" => {
            let why = escape_controls(&deepest(status).to_string());
            format!("rpc error: code = {code:?} desc = {text}: {why}")
        }
        code => format!("rpc error: code = {code:?} desc = {text}"),
    }
}

/// The length of an answer that this client has refused, and what it takes.
fn too_long(text: &str) -> Option<(&str, &str)> {
    let (_, numbers) = text.split_once("message length too large: found ")?;
    let (bytes, most) = numbers.split_once(" bytes, the limit is: ")?;
    Some((bytes, most.strip_suffix(" bytes")?))
}

/// Whether an error of this kind is what a status comes from.
#[must_use]
pub fn is_caused_by<T: Error + 'static>(status: &Status) -> bool {
    let mut source = status.source();
    while let Some(error) = source {
        if error.is::<T>() {
            return true;
        }
        source = error.source();
    }
    false
}

/// The first cause of an error.
pub(crate) fn deepest<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    let mut deepest = error;
    while let Some(next) = deepest.source() {
        deepest = next;
    }
    deepest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_text_cannot_steer_a_terminal() {
        assert_eq!(
            escape_controls("a\x1b[2J\u{9b}b\r\nc"),
            "a\u{fffd}[2J\u{fffd}b\u{fffd}\nc"
        );
    }

    #[test]
    fn errors_of_the_system_have_no_numbers() {
        let missing = std::fs::read("/nowhere/file").unwrap_err();
        assert_eq!(describe_io_error(&missing), "no such file or directory");
        assert_eq!(describe_io_error(&io::Error::other("TLS")), "tLS");
        let late = io::Error::new(io::ErrorKind::TimedOut, "deadline has elapsed");
        assert_eq!(describe_io_error(&late), "i/o timeout");
    }
}
