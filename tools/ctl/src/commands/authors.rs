//! When revisions were written, and by whom.

use crate::client::Client;
use crate::go_text::readable;
use bytes::Bytes;
use reeve_api::journalpb::{Entry, RevisionTimesRequest, RevisionTimesResponse, journal_methods};
use reeve_backup::archive::format_time;
use std::collections::{BTreeMap, BTreeSet};

/// The server's limit for one request.
pub(super) const MAX_LOOKUP_REVISIONS: usize = 1000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Author {
    pub(super) time_ms: Option<i64>,
    pub(super) user: Option<Bytes>,
}

impl Author {
    fn new(time_ms: i64, user: &[u8]) -> Self {
        Author {
            time_ms: Some(time_ms).filter(|time_ms| *time_ms != 0),
            user: (!user.is_empty()).then(|| Bytes::copy_from_slice(user)),
        }
    }

    pub(super) fn of(entry: &Entry) -> Self {
        Author::new(if entry.replayed { 0 } else { entry.time_ms }, &entry.user)
    }
}

/// Continues a sentence with what is known, as in ` at TIME by USER`.
impl std::fmt::Display for Author {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if let Some(time_ms) = self.time_ms {
            write!(formatter, " at {}", format_time(time_ms))?;
        }
        match &self.user {
            Some(user) => write!(formatter, " by {}", readable(user)),
            None => Ok(()),
        }
    }
}

#[derive(Default)]
pub(super) struct Authors(BTreeMap<i64, Author>);

impl Authors {
    pub(super) fn get(&self, revision: i64) -> Author {
        self.0.get(&revision).cloned().unwrap_or_default()
    }

    pub(super) fn insert(&mut self, revision: i64, author: Author) {
        self.0.insert(revision, author);
    }

    /// Asks the cluster for the revisions that are missing. They stay unknown if it fails, as etcd and proxies do.
    pub(super) async fn look_up(&mut self, client: &Client, revisions: impl Iterator<Item = i64>) {
        let missing = revisions.filter(|revision| !self.0.contains_key(revision));
        let missing = Vec::from_iter(missing.collect::<BTreeSet<i64>>());

        for revisions in missing.chunks(MAX_LOOKUP_REVISIONS) {
            let request = RevisionTimesRequest {
                revisions: revisions.to_vec(),
            };
            let call =
                client.call_with_retry(journal_methods::REVISION_TIMES, &request, usize::MAX);
            let Ok(response) = call.await else {
                return;
            };
            let response: RevisionTimesResponse = response.read().unwrap_or_default();

            let authors = response.times_ms.into_iter().zip(response.users);
            for (revision, (time_ms, user)) in revisions.iter().zip(authors) {
                self.insert(*revision, Author::new(time_ms, &user));
            }
        }
    }
}
