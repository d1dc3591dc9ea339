//! The keys that an undo covers.

use super::kubernetes::Namespace;
use crate::client::Client;
use crate::commands::pages::Pages;
use crate::failure::Failure;
use crate::key_range::interval;
use crate::options::Undo;
use bytes::Bytes;
use reeve_api::mvccpb::KeyValue;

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
        if options.to_time.is_none() && options.to_revision.is_none() {
            return Err(Failure::arguments("undo needs --to-time or --to-revision"));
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

    /// Visits the scope's keys as of a revision.
    pub(super) async fn read(
        &self,
        client: &Client,
        revision: i64,
        mut visit: impl FnMut(KeyValue) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let ranges = match self {
            Scope::Prefixes(prefixes) => prefixes
                .iter()
                .map(|prefix| interval(prefix, true, false))
                .collect(),
            Scope::Keys(keys) => keys.iter().map(|key| interval(key, false, false)).collect(),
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
