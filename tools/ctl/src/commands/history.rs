//! `history`: prints the uncompacted versions of a key and the differences between them.

use super::authors::{Author, Authors};
use super::past_events::{PastEvents, Replayed};
use super::{Context, single_argument};
use crate::client::{BULK_RETRY_TIMEOUT, Client};
use crate::colour::{Colour, Paint};
use crate::failure::Failure;
use crate::go_json::{OrderedObject, escaped};
use crate::go_text::{is_printable, readable};
use crate::options::Format;
use crate::output::{Text, print, print_stderr};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use reeve_api::etcdserverpb::{self as pb, kv_methods};
use reeve_api::lease_to_hex;
use reeve_api::mvccpb::{Event, KeyValue, event::EventType};
use reeve_backup::archive::format_time;
use similar::{ChangeTag, TextDiff};
use std::time::Duration;

/// Larger values are not diffed.
const MAX_DIFF_BYTES: usize = 1 << 20;

/// Unchanged lines shown around each change.
const CONTEXT_LINES: usize = 3;

pub(super) async fn history(context: &Context, args: &[String]) -> Result<(), Failure> {
    let key = single_argument(args, "history needs one argument as key")?;
    let key = Bytes::from(key.to_owned());
    let (client, display) = context.connect_retrying(BULK_RETRY_TIMEOUT).await?;
    if !matches!(display.format, Format::Simple | Format::Json) {
        return Err(display.unsupported());
    }

    let (newest, current) = get_at(&client, &key, 0).await?;
    let end = match current {
        Some(kv) => End::Put(kv.mod_revision),
        None => End::NoLaterThan(newest),
    };
    let mut printer = Printer {
        format: display.format,
        paint: Paint::new(),
        before: None,
        count: 0,
    };

    let mut from = 1;
    while let Some(compacted) = print_changes(&client, &key, from, end, &mut printer).await? {
        // The value at the compaction revision is still readable, but earlier events are not.
        let (_, kv) = match get_at(&client, &key, compacted).await {
            Err(failure) if failure.text.contains("has been compacted") => continue,
            found => found?,
        };
        if let Some(kv) = kv {
            let mut authors = Authors::default();
            let revision = kv.mod_revision;
            authors.look_up(&client, [revision].into_iter()).await;
            printer.put(kv, &authors.get(revision));
        }
        from = compacted + 1;
    }

    match printer.count {
        0 => Err(Failure::error(format!(
            "no history found for {}. --prefix lists the changes of all keys that start with it",
            readable(&key)
        ))),
        _ => Ok(()),
    }
}

/// Returns the store's current revision and the key as of `revision` (0 for the latest).
async fn get_at(
    client: &Client,
    key: &Bytes,
    revision: i64,
) -> Result<(i64, Option<KeyValue>), Failure> {
    let request = pb::RangeRequest {
        key: key.clone(),
        revision,
        ..pb::RangeRequest::default()
    };
    let response = client
        .call_with_retry(kv_methods::RANGE, &request, usize::MAX)
        .await?;
    let found: pb::RangeResponse = response.read()?;
    let newest = found.header.map_or(0, |header| header.revision);
    Ok((newest, found.kvs.into_iter().next()))
}

/// Where the history of a key ends.
#[derive(Clone, Copy)]
enum End {
    /// The key exists, and was last written at this revision.
    Put(i64),
    /// The key does not exist at this revision.
    NoLaterThan(i64),
}

/// Prints all changes up to `end`. Returns the compaction revision instead if `from` has been compacted.
async fn print_changes(
    client: &Client,
    key: &Bytes,
    from: i64,
    end: End,
    printer: &mut Printer,
) -> Result<Option<i64>, Failure> {
    let (End::Put(last) | End::NoLaterThan(last)) = end;
    if from > last {
        return Ok(None);
    }
    let request = pb::WatchCreateRequest {
        key: key.clone(),
        start_revision: from,
        ..pb::WatchCreateRequest::default()
    };

    let mut past = PastEvents::new(client, request, last);
    loop {
        let events = match past.next().await? {
            Replayed::Events(events) => events,
            Replayed::Compacted(revision) => return Ok(Some(revision)),
            Replayed::CaughtUp => return Ok(None),
            // The last put is still to come.
            Replayed::Silent(_) if matches!(end, End::Put(_)) => continue,
            Replayed::Silent(reason) => {
                print_stderr(&format!("Warning: {reason}"));
                return Ok(None);
            }
        };

        let revision_of = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        let mut authors = Authors::default();
        authors
            .look_up(client, events.iter().map(revision_of))
            .await;
        for event in events {
            let revision = revision_of(&event);
            if revision <= last {
                printer.event(event, &authors.get(revision));
            }
        }
    }
}

struct Printer {
    format: Format,
    paint: Paint,
    /// The previous value, which the next one is diffed against.
    before: Option<Bytes>,
    count: u64,
}

impl Printer {
    fn event(&mut self, event: Event, author: &Author) {
        let is_put = event.r#type() == EventType::Put;
        let kv = event.kv.unwrap_or_default();
        if is_put {
            return self.put(kv, author);
        }
        self.count += 1;
        self.before = None;
        let revision = kv.mod_revision;
        match self.format {
            Format::Json => print(json_start(revision, "DELETE", author).to_string()),
            _ => print(format!("revision {revision}{author}: deleted")),
        }
    }

    fn put(&mut self, kv: KeyValue, author: &Author) {
        self.count += 1;
        if self.format == Format::Json {
            print(json(&kv, author));
            return;
        }
        let (revision, version) = (kv.mod_revision, kv.version);
        let lease = match kv.lease {
            0 => String::new(),
            lease => format!(", lease {}", lease_to_hex(lease)),
        };
        let bytes = match kv.value.len() {
            1 => "1 byte".to_owned(),
            bytes => format!("{bytes} bytes"),
        };
        let mut text = Text::default();
        let before = self.before.replace(kv.value.clone());
        let (what, changes) = self.changes(before.as_deref(), &kv.value);
        text.line(format!(
            "revision {revision}{author}, version {version}: {bytes}{what}{lease}"
        ));
        text.0.extend(changes.0);
        text.print();
    }

    /// Returns a remark to print after the value's size, and the diff.
    fn changes(&self, before: Option<&[u8]>, value: &[u8]) -> (&'static str, Text) {
        let mut text = Text::default();
        if before == Some(value) {
            return (", the same value", text);
        }
        let Some(new) = as_text(value) else {
            return (", binary", text);
        };
        if value.len().max(before.map_or(0, <[u8]>::len)) > MAX_DIFF_BYTES {
            return (", too long to show", text);
        }
        // A binary previous value is treated as empty.
        let old = before.and_then(as_text).unwrap_or_default();
        let mut diff = TextDiff::configure();
        let diff = diff.timeout(Duration::from_secs(1)).diff_lines(old, new);
        for (number, group) in diff.grouped_ops(CONTEXT_LINES).iter().enumerate() {
            if number > 0 {
                text.line(" ...");
            }
            for change in group
                .iter()
                .flat_map(|operation| diff.iter_changes(operation))
            {
                let line = change.value().trim_end_matches(['\n', '\r']);
                text.line(match change.tag() {
                    ChangeTag::Equal => format!(" {line}"),
                    ChangeTag::Delete => self.paint.paint(Colour::Red, &format!("-{line}")),
                    ChangeTag::Insert => self.paint.paint(Colour::Green, &format!("+{line}")),
                });
            }
        }
        ("", text)
    }
}

/// The value as text, if it is safe to print.
fn as_text(value: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(value).ok()?;
    let mut chunks = text.split(['\n', '\r', '\t']);
    chunks.all(is_printable).then_some(text)
}

/// The fields that puts and deletes share.
fn json_start(revision: i64, kind: &str, author: &Author) -> OrderedObject {
    let mut object = OrderedObject::default().with("revision", revision);
    if let Some(time_ms) = author.time_ms {
        object = object.with("time", escaped(&format_time(time_ms).into()));
    }
    if let Some(user) = &author.user {
        object = object.with("user", escaped(&readable(user).into()));
    }
    object.with("type", escaped(&kind.into()))
}

fn json(kv: &KeyValue, author: &Author) -> String {
    let object = json_start(kv.mod_revision, "PUT", author)
        .with("version", kv.version)
        .with("lease", format!("\"{}\"", lease_to_hex(kv.lease)));
    let object = match std::str::from_utf8(&kv.value) {
        Ok(text) => object.with("value", escaped(&text.into())),
        Err(_) => object.with(
            "value_base64",
            format!("\"{}\"", STANDARD.encode(&kv.value)),
        ),
    };
    object.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn diff_shows_changed_lines_with_context() {
        let printer = Printer {
            format: Format::Simple,
            paint: Paint::new(),
            before: None,
            count: 0,
        };
        let changes = |before: Option<&[u8]>, value: &[u8]| {
            let (what, text) = printer.changes(before, value);
            (what, String::from_utf8(text.0).unwrap())
        };
        let lines: String = (0..20).map(|number| format!("{number}\n")).collect();
        let new = lines.replace("2\n3\n", "2\nnew\n3\n").replace("19\n", "");
        let (_, shown) = changes(Some(lines.as_bytes()), new.as_bytes());
        assert_eq!(
            shown,
            " 0\n 1\n 2\n+new\n 3\n 4\n 5\n ...\n 16\n 17\n 18\n-19\n"
        );
        assert_eq!(changes(None, b"a"), ("", "+a\n".to_owned()));
        assert_eq!(changes(Some(b"a"), b"a").0, ", the same value");
        for value in [&b"\xff"[..], b"\x1b[2J"] {
            assert_eq!(changes(Some(b"a"), value), (", binary", String::new()));
        }
    }
}
