//! `audit`: prints the changes in a continuous backup.

use super::Context;
use crate::failure::Failure;
use crate::go_text::{printable_json, quoted, readable};
use crate::options::{Audit, Format, Time};
use crate::output::{Text, print, print_stderr};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use prost::Message as _;
use reeve_api::journalpb::entry::Effect;
use reeve_api::journalpb::{AuthChanged, Entry};
use reeve_api::lease_to_hex;
use reeve_api::mvccpb::KeyValue;
use reeve_api::settingspb::ClusterSettings;
use reeve_backup::archive::{
    Archive, ArchiveError, Change, History, Target, describe_step, describe_time, format_time,
};
use reeve_client::settings::summary;
use serde_json::{Map, Value};
use std::collections::HashSet;

/// A running archiver keeps the end of the archive more recent than this.
const MAX_AGE_MS: i64 = 60_000;

/// One line of output.
struct Row {
    action: String,
    /// The first field is what was changed.
    fields: Vec<(&'static str, Bytes)>,
}

pub(super) async fn run(context: &Context, options: &Audit) -> Result<(), Failure> {
    let display = context.display()?;
    if !matches!(
        display.format,
        Format::Simple | Format::Table | Format::Json
    ) {
        return Err(display.unsupported());
    }
    let (since, until) = period(options)?;
    let archive = Archive::open(&options.place, &options.read).await?;
    let catalog = archive.catalog().await?;
    let histories = catalog.matching(options.read.history.as_deref())?;
    let is_mixed = options.read.history.is_none() && catalog.has_several_lineages();
    if is_mixed {
        print_stderr(
            "Warning: the archive has the changes of several clusters, such as a drill and its original. One can hide a gap or the end of another: --history selects one",
        );
    }
    if display.format != Format::Json {
        print(table_line("TIME", "REVISION", "USER", "ACTION", "OBJECT"));
    }
    let mut covered_until = options.since.map(|time| time.0);
    let mut printed = HashSet::new();
    for &history in &histories {
        let Some(mut reader) = archive.changes_since(history, since, Target::Time(until)) else {
            continue;
        };
        if is_mixed {
            print_stderr(&format!("Changes of history {}:", history.id));
        }
        for step in history.clock_steps() {
            print_stderr(&format!("Warning: {}", describe_step(&step)));
        }
        let start_ms = reader.start_time_ms().await?;
        // Changes must reach back to the oldest snapshot.
        let oldest = history.ranges().first().map(|(first, _)| *first);
        let missed = oldest.filter(|oldest| oldest.index < reader.position().index);
        let expected_ms = covered_until.or(missed.map(|missed| missed.time_ms));
        warn_of_gap(expected_ms, start_ms.min(until));
        covered_until = covered_until.max(Some(history.end.time_ms));
        while let Some(changes) = reader.next().await.or_else(warn_of_unknown_times)? {
            let mut text = Text::default();
            for change in &changes {
                let entry = &change.entry;
                let is_repeated = is_shared(&histories, history, entry.index)
                    && !printed.insert((entry.index, entry.time_ms, entry.key_changes_hash));
                if is_repeated || entry.time_ms < since {
                    continue;
                }
                for row in rows(change, options) {
                    text.line(match display.format {
                        Format::Json => row.json(&change.entry, &history.id.to_string()),
                        _ => row.text(&change.entry),
                    });
                }
            }
            text.print();
        }
    }
    if options.until.is_some() {
        warn_of_gap(covered_until, until);
    } else if let Some(end_ms) = histories.iter().map(|history| history.end.time_ms).max() {
        warn_if_stale(end_ms);
    }
    Ok(())
}

fn period(options: &Audit) -> Result<(i64, i64), Failure> {
    let report = |flag: &str, Time(time_ms)| {
        print_stderr(&format!("{flag} is {}", describe_time(time_ms)));
        time_ms
    };
    let since = options.since.map_or(0, |time| report("--since", time));
    let until = options.until.map_or(i64::MAX, |end| report("--until", end));
    if since > until {
        return Err(Failure::arguments("--since is later than --until"));
    }
    Ok((since, until))
}

/// Whether another history may have the same entry. Two archivers that start together each begin one.
fn is_shared(histories: &[&History], own: &History, index: u64) -> bool {
    histories.iter().any(|other| {
        let first = other.spans_of_changes().next();
        other.id != own.id
            && other.may_be_of(own.id.cluster_id, own.identity)
            && first.is_some_and(|(after, _)| after < index && index <= other.end.index)
    })
}

fn warn_if_stale(end_ms: i64) {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    if now.as_millis() as i64 > end_ms.saturating_add(MAX_AGE_MS) {
        let end = format_time(end_ms);
        print_stderr(&format!(
            "Warning: the archive ends at {end}, so later changes are not listed"
        ));
    }
}

/// Ends the output with a warning if changes before `--until` may have later times.
fn warn_of_unknown_times(error: ArchiveError) -> Result<Option<Vec<Change>>, ArchiveError> {
    if !matches!(error, ArchiveError::UnknownTimes { .. }) {
        return Err(error);
    }
    print_stderr(&format!("Warning: {error}"));
    Ok(None)
}

fn warn_of_gap(start_ms: Option<i64>, end_ms: i64) {
    if let Some(start_ms) = start_ms.filter(|start_ms| *start_ms < end_ms) {
        let (start, end) = (format_time(start_ms), format_time(end_ms));
        print_stderr(&format!(
            "Warning: the archive does not cover the time from {start} to {end}"
        ));
    }
}

fn rows(change: &Change, options: &Audit) -> Vec<Row> {
    let prefix = options.prefix.as_deref().unwrap_or_default().as_bytes();
    let effect = change.entry.effect.as_ref();
    let keys = change.events.iter().filter_map(|event| event.kv.as_ref());
    let keys = keys.filter(|kv| kv.key.starts_with(prefix));
    let mut rows: Vec<Row> = keys.map(|kv| key_row(kv, effect, options.values)).collect();
    rows.extend(effect.filter(|_| options.prefix.is_none()).map(effect_row));
    rows
}

fn key_row(kv: &KeyValue, effect: Option<&Effect>, has_values: bool) -> Row {
    let (action, lease) = match (kv.version, effect) {
        (0, Some(Effect::LeaseRevoked(lease))) if lease.expired => ("expire", lease.id),
        (0, Some(Effect::LeaseRevoked(lease))) => ("delete", lease.id),
        (0, _) => ("delete", 0),
        (1, _) => ("create", kv.lease),
        _ => ("update", kv.lease),
    };
    let mut fields = vec![("key", kv.key.clone())];
    if lease != 0 {
        fields.push(("lease", lease_to_hex(lease).into()));
    }
    if has_values && kv.version > 0 {
        fields.push(("value", kv.value.clone()));
    }
    Row {
        action: action.to_owned(),
        fields,
    }
}

fn effect_row(effect: &Effect) -> Row {
    let (action, fields) = match effect {
        Effect::LeaseGranted(lease) => (
            "lease-grant",
            vec![
                ("lease", lease_to_hex(lease.id).into()),
                ("ttl", lease.ttl.to_string().into()),
            ],
        ),
        Effect::LeaseRevoked(lease) => {
            let action = if lease.expired {
                "lease-expire"
            } else {
                "lease-revoke"
            };
            (action, vec![("lease", lease_to_hex(lease.id).into())])
        }
        Effect::Compacted(revision) => {
            ("compact", vec![("compacted", revision.to_string().into())])
        }
        Effect::Settings(encoded) => {
            let settings = ClusterSettings::decode(encoded.clone());
            let text = settings.as_ref().map_or_else(ToString::to_string, summary);
            ("setting", vec![("settings", text.into())])
        }
        Effect::AuthChanged(change) => return auth_row(change),
    };
    Row {
        action: action.to_owned(),
        fields,
    }
}

/// Password hashes are never printed.
fn auth_row(change: &AuthChanged) -> Row {
    let action = change
        .action()
        .as_str_name()
        .to_lowercase()
        .replace('_', "-");
    let mut fields = vec![("name", change.user.clone()), ("role", change.role.clone())];
    if let Some(permission) = &change.permission {
        if action.contains("grant") {
            fields.push((
                "access",
                permission.perm_type().as_str_name().to_lowercase().into(),
            ));
        }
        fields.push(("range_start", permission.key.clone()));
        fields.push(("range_end", permission.range_end.clone()));
    }
    fields.retain(|(_, value)| !value.is_empty());
    Row { action, fields }
}

/// The columns have fixed widths, so that output can start before the whole archive is read.
fn table_line(time: &str, revision: &str, user: &str, action: &str, object: &str) -> String {
    format!("{time:<24}  {revision:>10}  {user:<12}  {action:<12}  {object}")
}

impl Row {
    fn text(&self, entry: &Entry) -> String {
        let word = |bytes: &[u8]| {
            if bytes.contains(&b' ') {
                quoted(bytes)
            } else {
                readable(bytes)
            }
        };
        let fields = self
            .fields
            .iter()
            .enumerate()
            .map(|(number, (name, value))| match number {
                0 => word(value),
                _ => format!("{name}={}", word(value)),
            });
        let user = if entry.user.is_empty() {
            "-".to_owned()
        } else {
            word(&entry.user)
        };
        let object = fields.collect::<Vec<_>>().join(" ");
        table_line(
            &format_time(entry.time_ms),
            &entry.revision.to_string(),
            &user,
            &self.action,
            &object,
        )
    }

    fn json(&self, entry: &Entry, history: &str) -> String {
        let mut object = Map::new();
        object.insert("time".into(), format_time(entry.time_ms).into());
        object.insert("revision".into(), entry.revision.into());
        object.insert("action".into(), self.action.clone().into());
        object.insert("history".into(), history.into());
        if entry.replayed {
            object.insert("replayed".into(), true.into());
        }
        for (name, value) in self.fields.iter().chain([&("user", entry.user.clone())]) {
            match std::str::from_utf8(value) {
                Ok(text) => object.insert((*name).to_owned(), text.into()),
                Err(_) => object.insert(format!("{name}_base64"), STANDARD.encode(value).into()),
            };
        }
        printable_json(&Value::Object(object))
    }
}
