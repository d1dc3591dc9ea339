//! The keys that an undo covers.

use super::kubernetes::Namespace;
use super::replay::{Kinds, versions};
use crate::client::Client;
use crate::commands::pages::Pages;
use crate::failure::Failure;
use crate::key_range::interval;
use crate::options::Undo;
use bytes::Bytes;
use futures_util::future::join_all;
use reeve_api::mvccpb::KeyValue;
use std::convert::Infallible;
use std::ops::RangeInclusive;
use std::path::Path;

/// Each watch has its own stream, and a server may limit the streams of a connection.
const MAX_WATCHES: usize = 16;

pub(super) enum Scope {
    /// Sorted prefixes, none of which starts with another.
    Prefixes(Vec<String>),
    Keys(Vec<String>),
    Namespace(Namespace),
}

impl Scope {
    pub(super) fn new(options: &Undo) -> Result<Self, Failure> {
        if options.from.is_none()
            && (options.read.history.is_some() || !options.read.identity.is_empty())
        {
            return Err(Failure::arguments("--history and --identity need --from"));
        }
        if [options.to_revision, options.previewed_at]
            .iter()
            .flatten()
            .any(|revision| *revision < 1)
        {
            return Err(Failure::arguments("a revision must be at least 1"));
        }
        if let Some(name) = &options.kubernetes_namespace {
            return Ok(Scope::Namespace(Namespace::new(
                &options.kubernetes_prefix,
                name,
            )?));
        }
        let has_target = options.revisions.is_some()
            || options.to_time.is_some()
            || options.to_revision.is_some()
            || options.from.iter().any(|place| Path::new(place).is_file());
        if !has_target {
            return Err(Failure::arguments(
                "undo needs --revisions, which `reevectl history PREFIX --prefix` lists, or else --to-time or --to-revision",
            ));
        }
        let mut arguments = options.prefixes.clone();
        arguments.sort();
        if options.exact {
            arguments.dedup();
            return Ok(Scope::Keys(arguments));
        }
        arguments.dedup_by(|later, earlier| later.starts_with(earlier.as_str()));
        Ok(Scope::Prefixes(arguments))
    }

    pub(super) fn first_key(&self) -> Bytes {
        match self {
            Scope::Prefixes(keys) | Scope::Keys(keys) => {
                interval(keys.first().map_or("", String::as_str), true, false).0
            }
            Scope::Namespace(namespace) => namespace.key.clone(),
        }
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        match self {
            Scope::Prefixes(prefixes) => prefixes
                .iter()
                .any(|prefix| key.starts_with(prefix.as_bytes())),
            Scope::Keys(keys) => keys.iter().any(|own| own.as_bytes() == key),
            Scope::Namespace(namespace) => namespace.contains(key),
        }
    }

    /// Disjoint key ranges that contain the scope at any revision.
    fn bounds(&self) -> Vec<(Bytes, Bytes)> {
        match self {
            Scope::Prefixes(prefixes) => prefixes
                .iter()
                .map(|prefix| interval(prefix, true, false))
                .collect(),
            Scope::Keys(keys) => keys.iter().map(|key| interval(key, false, false)).collect(),
            Scope::Namespace(namespace) => vec![namespace.root.range()],
        }
    }

    /// As [`versions`], for the scope's keys. Only the versions of each key are in order.
    pub(super) async fn versions(
        &self,
        client: &Client,
        revisions: RangeInclusive<i64>,
        kinds: Kinds,
        mut visit: impl FnMut(&KeyValue) -> Result<(), Failure>,
    ) -> Result<Option<i64>, Failure> {
        for range in self.bounds() {
            let visit = |kv: &KeyValue| {
                if self.contains(&kv.key) {
                    visit(kv)?;
                }
                Ok(())
            };
            let compacted = versions(client, range, &revisions, kinds, visit).await?;
            if compacted.is_some() {
                return Ok(compacted);
            }
        }
        Ok(None)
    }

    /// Visits deletes as they happen, from the revision `first`. It may miss some, as after a failure.
    pub(super) async fn follow_deletes(
        &self,
        client: &Client,
        first: i64,
        visit: impl Fn(&KeyValue),
    ) -> Infallible {
        let revisions = first..=i64::MAX;
        let visit = |kv: &KeyValue| {
            if self.contains(&kv.key) {
                visit(kv);
            }
            Ok(())
        };
        let ranges = self.bounds().into_iter().take(MAX_WATCHES);
        join_all(ranges.map(|range| versions(client, range, &revisions, Kinds::Deletes, visit)))
            .await;
        std::future::pending().await
    }

    /// Visits the scope's keys as of a revision.
    pub(super) async fn read(
        &self,
        client: &Client,
        revision: i64,
        mut visit: impl FnMut(KeyValue) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let ranges = match self {
            Scope::Prefixes(_) | Scope::Keys(_) => self.bounds(),
            Scope::Namespace(namespace) => namespace.ranges(client, revision).await?,
        };
        for range in ranges {
            let mut pages = Pages::new(client, range, revision);
            loop {
                let page = pages.next().await?;
                if page.is_empty() {
                    break;
                }
                page.into_iter().try_for_each(&mut visit)?;
            }
        }
        Ok(())
    }
}
