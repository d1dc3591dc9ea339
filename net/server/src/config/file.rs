//! The configuration file: YAML or JSON, with flag names as case-insensitive keys.

use super::{
    error::InvalidConfig,
    file_keys::{FILE_ONLY, NESTED_KEYS},
    flags::{self, Flag, Kind},
    ignored::{Cause, Ignored},
    load::{Notice, notice},
    origins::Source,
    retired,
    settings::Config,
    value::{Syntax, ValueError},
    yaml::{self, Value, YamlError},
};
use reeve_platform::log::Level;
use std::{
    collections::{BTreeMap, BTreeSet},
    io::Read as _,
};

/// The size limit, far above any real configuration file.
const MAX_BYTES: u64 = 1024 * 1024;

/// Why the content of a configuration file is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum FileError {
    #[error("the configuration file exceeds {MAX_BYTES} bytes")]
    TooLarge,
    #[error(transparent)]
    Yaml(#[from] YamlError),
    #[error("not a mapping of flags to values")]
    NoSettings,
    /// One of the following errors, at or below this key.
    #[error("{key}: {error}")]
    Key { key: String, error: Box<FileError> },
    #[error(transparent)]
    Value(#[from] ValueError),
    #[error("not a mapping")]
    NotMapping,
    #[error("this flag does not take a mapping")]
    UnexpectedMapping,
    #[error("nested lists are not allowed")]
    NestedList,
    #[error("durations are integers, in nanoseconds")]
    NotNanoseconds,
    #[error("{0} is not a valid duration")]
    DurationOutOfRange(i128),
    #[error("another key sets the same allowed names; remove one of them")]
    RepeatedRestriction,
}

/// Reads the file.
pub(super) fn read(
    path: &str,
    notices: &mut Vec<Notice>,
    ignored: &mut Vec<Ignored>,
) -> Result<Config, InvalidConfig> {
    let describe = |error: std::io::Error| {
        // Match Go's message: lowercase, and without the error number.
        let text = error.to_string().to_lowercase();
        let text = text.split(" (os error").next().unwrap_or_default();
        InvalidConfig::UnreadableFile {
            path: path.to_owned(),
            reason: text.to_owned(),
        }
    };
    let invalid = |error| InvalidConfig::File {
        path: path.to_owned(),
        error,
    };

    let file = std::fs::File::open(path).map_err(describe)?;
    let mut bytes = Vec::new();
    // Limit the read, because a device or pipe may never end.
    file.take(MAX_BYTES + 1)
        .read_to_end(&mut bytes)
        .map_err(describe)?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err(invalid(FileError::TooLarge));
    }

    apply(&bytes, notices, ignored).map_err(invalid)
}

/// Applies the file's content to the defaults, and adds the keys that have no effect to `notices` and `ignored`.
pub(super) fn apply(
    bytes: &[u8],
    notices: &mut Vec<Notice>,
    ignored: &mut Vec<Ignored>,
) -> Result<Config, FileError> {
    let document = yaml::read(bytes)?;
    if document.has_more {
        notices.push(notice(
            Level::Warn,
            "only the first document of the configuration file is used",
            vec![],
        ));
    }
    let mut reader = Reader {
        config: Config::default(),
        notices,
        ignored,
        dotted_keys: BTreeSet::new(),
        restrictions: BTreeSet::new(),
        assigned: BTreeMap::new(),
    };
    for value in &document.later {
        reader.ignore("", value, Cause::LaterDocument);
    }
    match document.value {
        Value::Entries(entries) => reader.entries("", entries)?,
        Value::Scalar(_, yaml::ScalarType::Null) => {
            // An empty file can be left behind by a script that failed to generate it.
            let message = "the configuration file has no settings; using the defaults";
            let notice = notice(Level::Warn, message, vec![]);
            reader.notices.push(notice);
        }
        _ => return Err(FileError::NoSettings),
    }
    if !reader.config.given.contains("enable-grpc-gateway") {
        reader.config.origins.record_default_gateway();
    }
    let has_mode = reader.config.given.contains("auto-compaction-mode");
    let origins = &mut reader.config.origins;
    origins.file_lacks_compaction_mode = !has_mode;
    Ok(reader.config)
}

struct Reader<'a> {
    config: Config,
    notices: &'a mut Vec<Notice>,
    ignored: &'a mut Vec<Ignored>,
    /// The keys that are written with a dot instead of being nested, in lowercase. etcd ignores them.
    dotted_keys: BTreeSet<String>,
    /// The flags for allowed certificate names that a key has set.
    restrictions: BTreeSet<&'static str>,
    /// The key that last set each flag, and its value.
    assigned: BTreeMap<&'static str, (String, String)>,
}

impl Reader<'_> {
    fn warn(&mut self, message: &str, key: &str) {
        let fields = vec![("key", key.to_owned())];
        self.notices.push(notice(Level::Warn, message, fields));
    }

    /// Records that a key is not applied, or all keys below it.
    fn ignore(&mut self, key: &str, value: &Value, cause: Cause) {
        if let Value::Entries(entries) = value {
            for (below, value) in entries {
                // The precision keeps a huge key from being copied for each key below it.
                let path = format!("{key:.128}.{below}");
                self.ignore(path.trim_start_matches('.'), value, cause);
            }
        } else if let Ok(Some(value)) = text(Syntax::Bool, value) {
            let name = key.to_owned();
            self.ignored.push(Ignored { name, value, cause });
        }
    }

    /// Applies the entries of a mapping. `prefix` is the path of its parent keys.
    fn entries(&mut self, prefix: &str, entries: Vec<(String, Value)>) -> Result<(), FileError> {
        // As in etcd, the last of duplicate keys wins. Among keys that differ only in case, the last in sort order wins.
        let mut last = BTreeMap::new();
        for (key, value) in entries {
            let is_dotted = key.contains('.');
            let key = format!("{prefix}{key}");
            if is_dotted {
                self.dotted_keys.insert(key.to_ascii_lowercase());
            }
            if let Some(earlier) = last.insert(key.clone(), value) {
                self.ignore(&key, &earlier, Cause::Overridden);
                self.warn(
                    "duplicate key in the configuration file; using the last one",
                    &key,
                );
            }
        }
        let mut seen: BTreeMap<String, ()> = BTreeMap::new();
        // etcd reads TLS settings only from the nested keys, so a top-level `trusted-ca-file` must not replace one of them.
        let (nested, plain): (Vec<_>, Vec<_>) = last
            .into_iter()
            .partition(|(_, value)| matches!(value, Value::Entries(_)));
        for (written, value) in plain.into_iter().chain(nested) {
            let key = written.to_ascii_lowercase();
            if seen.insert(key.clone(), ()).is_some() {
                self.warn("duplicate key in the configuration file, with different capitalization; using this one", &written);
            }
            self.entry(&written, &key, value)
                .map_err(|error| FileError::Key {
                    key: written.clone(),
                    error: Box::new(error),
                })?;
        }
        Ok(())
    }

    fn entry(&mut self, written: &str, key: &str, value: Value) -> Result<(), FileError> {
        let below = format!("{key}.");
        if NESTED_KEYS
            .iter()
            .any(|(known, _)| known.starts_with(&below))
        {
            return match value {
                Value::Entries(entries) => self.entries(&below, entries),
                Value::Scalar(_, yaml::ScalarType::Null) => Ok(()),
                _ => Err(FileError::NotMapping),
            };
        }
        let name = NESTED_KEYS.iter().find(|(known, _)| *known == key);
        let name = name.map_or(key, |(_, flag)| *flag);
        let flag = FILE_ONLY.iter().find(|flag| flag.name == name);
        let flag = flag.or_else(|| flags::find(name).filter(|flag| is_valid_in_file(flag)));
        match flag {
            Some(flag) => retired::tolerate(flag, self.set(key, flag, &value), self.notices),
            None => {
                self.warn("ignoring an unknown key in the configuration file", written);
                self.ignore(written, &value, Cause::Unknown);
                Ok(())
            }
        }
    }

    fn set(&mut self, key: &str, flag: &Flag, value: &Value) -> Result<(), FileError> {
        let text = match flag.kind.syntax() {
            Syntax::Duration => nanoseconds(value)?.map(|nanos| format!("{nanos}ns")),
            syntax => text(syntax, value)?,
        };
        let Some(text) = text else {
            return Ok(());
        };
        // An empty string overrides the default, except for the few keys that ignore it.
        // An empty list of allowed names must not lift a restriction below `ClientTLSInfo` or `PeerTLSInfo`.
        let has_items = matches!(value, Value::List(items) if !items.is_empty());
        let is_unrestricted = key.contains(".allowed") && !has_items;
        if text.is_empty() && (flag.ignores_empty() || is_unrestricted) {
            return Ok(());
        }
        // etcd 3.4 applies only one of the two keys, and later releases refuse them.
        if key.contains(".allowed") && !self.restrictions.insert(flag.name) {
            return Err(FileError::RepeatedRestriction);
        }
        if let Some((earlier_key, earlier_text)) = self.assigned.get(flag.name).cloned()
            && earlier_text != text
        {
            // Templates leave nested keys empty, which must not remove a CA or a CRL that another key sets.
            if text.is_empty() && !has_items && earlier_key != key {
                return Ok(());
            }
            self.ignored.push(Ignored {
                name: earlier_key.clone(),
                value: earlier_text,
                cause: Cause::Overridden,
            });
            let message =
                "ignoring a key in the configuration file, because another key sets the same flag";
            let fields = vec![("key", earlier_key), ("used-key", key.to_owned())];
            self.notices.push(notice(Level::Warn, message, fields));
        }
        self.assigned
            .insert(flag.name, (key.to_owned(), text.clone()));
        flag.set(&mut self.config, &text)?;
        if let Some(names) = allowed_names(&mut self.config, flag.name) {
            // The flag splits at commas and drops empty names, but etcd compares each of these as it is written.
            match value {
                Value::List(items) => *names = items.iter().filter_map(scalar).collect(),
                _ if key.contains("tlsinfo.") => *names = vec![text.clone()],
                _ => {}
            }
        }
        let origins = &mut self.config.origins;
        // To etcd, a dotted key is as unknown as the flag's name at the top level.
        let is_dotted = self.dotted_keys.contains(key);
        origins.record(Source::Key, if is_dotted { flag.name } else { key }, &text);
        Ok(())
    }
}

/// The allowed certificate names that `flag` sets, if it is such a flag.
fn allowed_names<'a>(config: &'a mut Config, flag: &str) -> Option<&'a mut Vec<String>> {
    let clients = &mut config.client_transport_security;
    let peers = &mut config.peer_transport_security;
    match flag {
        "client-transport-security.allowed-cn" => Some(&mut clients.allowed_names),
        "client-cert-allowed-hostname" => Some(&mut clients.allowed_hostnames),
        "peer-cert-allowed-cn" => Some(&mut peers.allowed_names),
        "peer-cert-allowed-hostname" => Some(&mut peers.allowed_hostnames),
        _ => None,
    }
}

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::Scalar(written, _) => Some(written.clone()),
        _ => None,
    }
}

/// Whether a flag is valid as a key in the file.
fn is_valid_in_file(flag: &Flag) -> bool {
    !matches!(flag.kind, Kind::Ignored | Kind::Special)
}

/// etcd's YAML library has no duration syntax: durations are integers in nanoseconds.
fn nanoseconds(value: &Value) -> Result<Option<u64>, FileError> {
    match value {
        Value::Scalar(_, yaml::ScalarType::Null) => Ok(None),
        Value::Scalar(_, scalar_type) => {
            let number = scalar_type.as_integer();
            let number = number.ok_or(FileError::NotNanoseconds)?;
            let nanos = u64::try_from(number)
                .ok()
                .filter(|nanos| *nanos <= i64::MAX as u64);
            let nanos = nanos.ok_or(FileError::DurationOutOfRange(number))?;
            Ok(Some(nanos))
        }
        _ => Err(FileError::NotNanoseconds),
    }
}

/// Converts a value to its command-line form; `None` for null. A string flag gets the text as written, even if it looks like a
/// number or a boolean. etcd rejects such values.
fn text(syntax: Syntax, value: &Value) -> Result<Option<String>, FileError> {
    match value {
        Value::Scalar(_, yaml::ScalarType::Null) => Ok(None),
        Value::Scalar(written, scalar_type) => {
            Ok(Some(
                match (syntax, scalar_type, scalar_type.as_integer()) {
                    (Syntax::Number, _, Some(number)) => number.to_string(),
                    (Syntax::Bool, yaml::ScalarType::Bool(switch), _) => switch.to_string(),
                    // YAML 1.1 tools rewrite `proxy: off` as `proxy: false`.
                    (Syntax::Mode, yaml::ScalarType::Bool(false), _) => String::new(),
                    _ => written.clone(),
                },
            ))
        }
        Value::List(values) => {
            let texts = values.iter().map(|value| match value {
                Value::Scalar(written, _) => Ok(&**written),
                _ => Err(FileError::NestedList),
            });
            let texts: Vec<&str> = texts.collect::<Result<_, _>>()?;
            Ok(Some(texts.join(",")))
        }
        Value::Entries(_) => Err(FileError::UnexpectedMapping),
    }
}
