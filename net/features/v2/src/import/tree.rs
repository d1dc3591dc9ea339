//! An in-memory v2 key tree, to which the import applies the requests from etcd's WAL.

use super::ImportError;
use crate::error::{Code, Error};
use crate::path::KeyPath;
use crate::record::Record;
use crate::rules::{Location, State, Write};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Tree {
    /// The nodes, ordered by their v3 key so that each subtree is contiguous.
    nodes: BTreeMap<Bytes, (KeyPath, Record)>,
    expirations: BTreeSet<(i64, KeyPath)>,
}

impl Tree {
    pub(super) fn len(&self) -> usize {
        self.nodes.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(KeyPath, Record)> {
        self.nodes.values()
    }

    pub(super) fn get(&self, path: &KeyPath) -> Option<&Record> {
        self.nodes.get(&path.key()).map(|(_, record)| record)
    }

    pub(super) fn insert(&mut self, path: KeyPath, record: Record) {
        self.remove_one(&path.key());
        if let Some(ttl) = record.ttl {
            self.expirations.insert((ttl.expiration, path.clone()));
        }
        self.nodes.insert(path.key(), (path, record));
    }

    /// Applies a write and advances `index`. A write that etcd would have rejected has no effect.
    pub(super) fn apply(&mut self, write: &Write, index: &mut u64) -> Result<(), ImportError> {
        let descendants = write.path.descendants_start()..write.path.subtree_end();
        let state = State {
            index: *index,
            location: self.locate(&write.path),
            has_children: self.nodes.range(descendants).next().is_some(),
        };
        let change = match write.decide(&state) {
            Ok(change) => change,
            // The generated name of an in-order key exceeds Reeve's limit on path length or depth. etcd has no such limit and
            // accepted the write, so the import must fail.
            Err(Error::Refused {
                code: Code::InvalidField,
                cause: reason,
                ..
            }) => {
                let key = write.path.as_str().to_owned();
                return Err(ImportError::Key { key, reason });
            }
            Err(_) => return Ok(()),
        };
        if change.previous.is_none() && self.get(&change.path).is_some() {
            // A key with the generated in-order name already exists, so the write fails.
            return Ok(());
        }
        *index += 1;
        for directory in change.directories {
            self.insert(directory, Record::directory().written_at(*index));
        }
        match change.record {
            Some(record) => self.insert(change.path, record.written_at(*index)),
            None => self.remove_subtree(&change.path),
        }
        Ok(())
    }

    /// Deletes the nodes that have expired by `time`. Each deletion advances `index`.
    pub(super) fn expire(&mut self, time: i64, index: &mut u64) {
        while let Some((expiration, path)) = self.expirations.first().cloned()
            && expiration <= time
        {
            self.remove_subtree(&path);
            *index += 1;
        }
    }

    fn locate(&self, path: &KeyPath) -> Location {
        let mut found = Record::directory();
        for step in path
            .ancestors_and_self()
            .into_iter()
            .filter(|step| !step.is_root())
        {
            if !found.is_directory() {
                return Location::BelowFile(step.parent());
            }
            match self.get(&step) {
                Some(record) => found = record.clone(),
                None => return Location::Missing(step),
            }
        }
        Location::Found(found)
    }

    fn remove_subtree(&mut self, path: &KeyPath) {
        let subtree = self.nodes.range(path.key()..path.subtree_end());
        let keys: Vec<Bytes> = subtree.map(|(key, _)| key.clone()).collect();
        for key in keys {
            self.remove_one(&key);
        }
    }

    fn remove_one(&mut self, key: &Bytes) {
        if let Some((path, record)) = self.nodes.remove(key)
            && let Some(ttl) = record.ttl
        {
            self.expirations.remove(&(ttl.expiration, path));
        }
    }
}
