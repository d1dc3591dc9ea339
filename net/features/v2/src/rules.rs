//! The semantics of v2 writes. Given a request and the current state of its path, this module computes the change or the error. It
//! does no I/O.

use crate::error::{Code, Error};
use crate::json::lossy_text;
use crate::path::KeyPath;
use crate::record::{Action, Record, Ttl};
use bytes::Bytes;

/// The condition of a compare-and-swap or compare-and-delete. An empty `value` matches any value, and an `index` of 0 matches any
/// index.
#[derive(Clone, Debug)]
pub(crate) struct Expected {
    pub(crate) value: Bytes,
    pub(crate) index: u64,
}

#[derive(Clone, Debug)]
pub(crate) enum Operation {
    Set,
    Create,
    CreateInOrder,
    Update,
    CompareAndSwap(Expected),
    Delete {
        recursive: bool,
    },
    CompareAndDelete(Expected),
    /// Deletes the node if it still has this expiration time.
    Expire(i64),
}

impl Operation {
    /// Chooses the operation from the HTTP method and the form fields; `None` for a read.
    pub(crate) fn choose(
        method: &str,
        must_exist: Option<bool>,
        expected: Expected,
        recursive: bool,
    ) -> Option<Self> {
        let has_condition = expected.index != 0 || !expected.value.is_empty();
        Some(match (method, must_exist) {
            ("POST", _) => Operation::CreateInOrder,
            ("PUT", Some(false)) => Operation::Create,
            ("PUT", _) if has_condition => Operation::CompareAndSwap(expected),
            ("PUT", Some(true)) => Operation::Update,
            ("PUT", None) => Operation::Set,
            ("DELETE", _) if has_condition => Operation::CompareAndDelete(expected),
            ("DELETE", _) => Operation::Delete { recursive },
            _ => return None,
        })
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Write {
    pub(crate) path: KeyPath,
    pub(crate) operation: Operation,
    pub(crate) value: Bytes,
    /// The `dir` field.
    pub(crate) directory: bool,
    pub(crate) ttl: Option<Ttl>,
    pub(crate) refresh: bool,
}

/// The result of looking up a path.
#[derive(Clone, Debug)]
pub(crate) enum Location {
    Found(Record),
    /// The node does not exist. Holds the path of the outermost missing component.
    Missing(KeyPath),
    /// An ancestor, whose path this holds, is a key instead of a directory.
    BelowFile(KeyPath),
}

/// The part of the store that a request depends on.
#[derive(Clone, Debug)]
pub(crate) struct State {
    pub(crate) index: u64,
    pub(crate) location: Location,
    /// Whether the node has children. Set only if [`Write::needs_children`] is true.
    pub(crate) has_children: bool,
}

impl State {
    pub(crate) fn existing(&self) -> Result<&Record, Error> {
        match &self.location {
            Location::Found(record) => Ok(record),
            Location::Missing(path) => Err(self.error(Code::KeyNotFound, path)),
            Location::BelowFile(path) => Err(self.error(Code::NotDirectory, path)),
        }
    }

    fn error(&self, code: Code, path: &KeyPath) -> Error {
        code.error_at(path.as_str(), self.index)
    }
}

/// What a successful write changes.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) action: Action,
    pub(crate) path: KeyPath,
    /// The new record, or `None` to delete the node and its descendants.
    pub(crate) record: Option<Record>,
    pub(crate) previous: Option<Record>,
    /// Missing ancestors, which are created with the node.
    pub(crate) directories: Vec<KeyPath>,
}

impl Write {
    /// Whether the outcome depends on whether the directory is empty.
    pub(crate) fn needs_children(&self) -> bool {
        self.directory && matches!(self.operation, Operation::Delete { recursive: false })
    }

    pub(crate) fn decide(&self, state: &State) -> Result<Change, Error> {
        let may_address_root = matches!(
            self.operation,
            Operation::CreateInOrder | Operation::CompareAndDelete(_)
        );
        if self.path.is_root() && !may_address_root {
            return Err(Code::RootReadOnly.error_at("/", state.index));
        }
        let not_file = || state.error(Code::NotFile, &self.path);
        match (&self.operation, &state.location) {
            (Operation::Set, Location::Found(old)) if old.is_directory() => Err(not_file()),
            (Operation::Set, Location::Found(old)) => {
                Ok(self.replace(Action::Set, self.new_record(self.value_after(old)), old))
            }
            (Operation::Set, Location::Missing(missing)) if !self.refresh => {
                Ok(self.create(Action::Set, self.path.clone(), missing))
            }
            (Operation::Create, Location::Found(_)) => {
                Err(state.error(Code::KeyExists, &self.path))
            }
            (Operation::Create, Location::Missing(missing)) => {
                Ok(self.create(Action::Create, self.path.clone(), missing))
            }
            (Operation::CreateInOrder, Location::Missing(missing)) => {
                let child = self.path.in_order_child(state.index + 1)?;
                Ok(self.create(Action::Create, child, missing))
            }
            _ => self.decide_for_existing(state.existing()?, state),
        }
    }

    /// Computes the change for an operation on the existing node `old`.
    fn decide_for_existing(&self, old: &Record, state: &State) -> Result<Change, Error> {
        let refuse = |code| Err(state.error(code, &self.path));
        let is_directory = old.is_directory();
        match &self.operation {
            Operation::CreateInOrder if is_directory => {
                let child = self.path.in_order_child(state.index + 1)?;
                Ok(self.create(Action::Create, child.clone(), &child))
            }
            Operation::CreateInOrder => refuse(Code::NotDirectory),
            Operation::Update if !is_directory || self.value.is_empty() => {
                Ok(self.update(Action::Update, old))
            }
            Operation::CompareAndSwap(expected) if !is_directory => {
                expected.check(old, state.index)?;
                Ok(self.update(Action::CompareAndSwap, old))
            }
            Operation::CompareAndDelete(expected) if !is_directory => {
                expected.check(old, state.index)?;
                Ok(self.remove(Action::CompareAndDelete, old))
            }
            Operation::Delete { recursive } if !is_directory || self.directory || *recursive => {
                if is_directory && !recursive && state.has_children {
                    return refuse(Code::DirectoryNotEmpty);
                }
                Ok(self.remove(Action::Delete, old))
            }
            Operation::Expire(expiration) => {
                if old.ttl.is_none_or(|ttl| ttl.expiration != *expiration) {
                    return refuse(Code::CompareFailed);
                }
                Ok(self.remove(Action::Expire, old))
            }
            _ => refuse(Code::NotFile),
        }
    }

    /// The record of a new node.
    pub(crate) fn new_record(&self, value: Bytes) -> Record {
        let record = if self.directory {
            Record::directory()
        } else {
            Record::file(value)
        };
        Record {
            ttl: self.ttl,
            ..record
        }
    }

    fn value_after(&self, old: &Record) -> Bytes {
        if self.refresh {
            &old.value
        } else {
            &self.value
        }
        .clone()
    }

    fn create(&self, action: Action, path: KeyPath, missing: &KeyPath) -> Change {
        let mut directories = path.ancestors_and_self();
        directories.pop();
        directories.retain(|directory| missing.contains(directory));
        let mut record = self.new_record(self.value.clone());
        record.set_action(action);
        Change {
            action,
            path,
            record: Some(record),
            previous: None,
            directories,
        }
    }

    fn update(&self, action: Action, old: &Record) -> Change {
        let record = Record {
            kind: old.kind,
            value: self.value_after(old),
            created: old.created,
            modified: if old.is_directory() { old.modified } else { 0 },
            ttl: self.ttl,
            ..Record::default()
        };
        self.replace(action, record, old)
    }

    fn replace(&self, action: Action, mut record: Record, old: &Record) -> Change {
        if !self.refresh {
            record.set_action(action);
        }
        Change {
            record: Some(record),
            ..self.remove(action, old)
        }
    }

    fn remove(&self, action: Action, old: &Record) -> Change {
        Change {
            action,
            path: self.path.clone(),
            record: None,
            previous: Some(old.clone()),
            directories: Vec::new(),
        }
    }
}

impl Expected {
    fn check(&self, record: &Record, index: u64) -> Result<(), Error> {
        let mut mismatches = Vec::new();
        if !self.value.is_empty() && self.value != record.value {
            let (expected, actual) = (lossy_text(&self.value), lossy_text(&record.value));
            mismatches.push(format!("[{expected} != {actual}]"));
        }
        if self.index != 0 && self.index != record.modified {
            mismatches.push(format!("[{} != {}]", self.index, record.modified));
        }
        if mismatches.is_empty() {
            return Ok(());
        }
        Err(Code::CompareFailed.error_at(mismatches.join(" "), index))
    }
}
