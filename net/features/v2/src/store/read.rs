//! Gets a key or lists a directory.

use super::lookup::{Consistency, look_up};
use super::scan::Scan;
use crate::backend::{Backend, RpcError, Session};
use crate::error::{Code, Error};
use crate::json::{Event, Node};
use crate::path::KeyPath;
use crate::record::Record;
use crate::request::Get;
use bytes::Bytes;
use std::iter::Peekable;
use std::time::Duration;

/// A listing that grows beyond this size is discarded, and starts again once memory has been reserved for it.
const UNRESERVED_LISTING_BYTES: usize = 256 << 10;

/// How long a listing waits for that memory. A v3 request waits equally long.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(120);

/// The memory that a listed node takes in addition to its key and value.
const NODE_OVERHEAD_BYTES: usize = 200;

/// The maximum number of attempts at a listing. A listing restarts if its revision is compacted between two pages.
const MAX_ATTEMPTS: usize = 3;

/// A node and its listed descendants.
pub(crate) struct Listing {
    pub(crate) index: u64,
    /// The approximate size of the response.
    pub(crate) bytes: usize,
    /// Whether the listing was abandoned because it exceeded its size limit.
    is_truncated: bool,
    node: (KeyPath, Record),
    /// The descendants, in v3 key order.
    descendants: Vec<(KeyPath, Record)>,
}

pub(crate) async fn get(session: &Session, request: &Get) -> Result<Listing, Error> {
    let listing = get_up_to(session, request, UNRESERVED_LISTING_BYTES).await?;
    if !listing.is_truncated {
        return Ok(listing);
    }
    drop(listing);
    let limit = reserve_in_time(&*session.backend).await?;
    let listing = get_up_to(session, request, limit).await?;
    if listing.is_truncated {
        let cause = format!("listing is larger than {} MiB", limit >> 20);
        return Err(Code::InvalidField.error_at(cause, listing.index));
    }
    Ok(listing)
}

async fn reserve_in_time(backend: &dyn Backend) -> Result<usize, Error> {
    let timeout = async {
        backend.sleep(RESERVE_TIMEOUT).await;
        Err(Code::Internal.error("timed out waiting for memory that other requests were using"))
    };
    futures_lite::future::or(async { Ok(backend.reserve_for_listing().await) }, timeout).await
}

async fn get_up_to(session: &Session, request: &Get, limit: usize) -> Result<Listing, Error> {
    for _ in 1..MAX_ATTEMPTS {
        match get_once(session, request, limit).await {
            Err(Error::Rpc(RpcError::Compacted(_))) => {}
            result => return result,
        }
    }
    get_once(session, request, limit).await
}

async fn get_once(session: &Session, request: &Get, limit: usize) -> Result<Listing, Error> {
    let consistency = if request.quorum {
        Consistency::Linearizable
    } else {
        Consistency::Local
    };
    let lookup = look_up(session, &request.path, false, consistency).await?;
    let record = lookup.state.existing()?;
    let mut listing = Listing {
        index: lookup.state.index,
        bytes: record.value.len(),
        is_truncated: false,
        node: (request.path.clone(), record.clone()),
        descendants: Vec::new(),
    };
    if !record.is_directory() {
        return Ok(listing);
    }
    let is_listed = |path: &KeyPath| {
        request.path.contains(path) && !path.is_hidden_below(&request.path) && {
            request.recursive || path.depth() <= request.path.depth() + 1
        }
    };
    let mut scan = Scan::new(&request.path, lookup.revision);
    while let Some(page) = scan.next_page(session).await? {
        // If the page ends inside a subtree that is not part of the listing, skip the rest of that subtree. This keeps the cost
        // proportional to the size of the response.
        if let Some((last, _)) = page.last().filter(|(path, _)| !is_listed(path)) {
            let mut paths_below = last
                .ancestors_and_self()
                .into_iter()
                .skip(request.path.depth());
            let is_leaf = |path: &KeyPath| !request.recursive || !is_listed(path);
            if let Some(subtree) = paths_below.find(is_leaf) {
                scan.skip(&subtree);
            }
        }
        for (path, mut record) in page.into_iter().filter(|(path, _)| is_listed(path)) {
            // Copy the value, which would otherwise keep the whole Range response in memory.
            record.value = Bytes::copy_from_slice(&record.value);
            listing.bytes += path.as_str().len() + record.value.len() + NODE_OVERHEAD_BYTES;
            listing.descendants.push((path, record));
        }
        if listing.bytes > limit {
            listing.is_truncated = true;
            break;
        }
    }
    Ok(listing)
}

impl Listing {
    pub(crate) fn into_event(self, now: i64) -> Event {
        let mut descendants = self.descendants.into_iter().peekable();
        Event {
            action: "get".to_owned(),
            node: Some(build_tree(self.node, &mut descendants, now)),
            prev_node: None,
        }
    }
}

fn build_tree(
    (path, record): (KeyPath, Record),
    rest: &mut Peekable<impl Iterator<Item = (KeyPath, Record)>>,
    now: i64,
) -> Node {
    let mut node = record.to_node(&path, now);
    while let Some(child) = rest.next_if(|(next, _)| path.contains(next)) {
        node.nodes.push(build_tree(child, rest, now));
    }
    // Sort by v2 key, because v3 order differs: with the final slash, `a-b/` sorts before `a/`.
    node.nodes.sort_by(|left, right| left.key.cmp(&right.key));
    node
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::{Credentials, LocalFuture, MemberStatus, Responses};
    use futures_lite::future::{block_on, poll_once};

    /// A backend on which no memory is released, and on which any sleep has already ended.
    struct Exhausted;

    impl Backend for Exhausted {
        fn sleep(&self, _: Duration) -> LocalFuture<()> {
            Box::pin(async {})
        }
        fn reserve_for_listing(&self) -> LocalFuture<usize> {
            Box::pin(std::future::pending())
        }
        fn call(&self, _: &'static str, _: Bytes, _: &Credentials) -> Responses {
            unreachable!()
        }
        fn status(&self) -> MemberStatus {
            unreachable!()
        }
        fn yield_if_needed(&self) -> LocalFuture<()> {
            unreachable!()
        }
        fn offload(&self, _: Box<dyn FnOnce() -> Vec<u8> + Send>) -> LocalFuture<Vec<u8>> {
            unreachable!()
        }
        fn warn(&self, _: &'static str, _: &str) {}
        fn count_expiry(&self) {}
        fn space(&self) -> Option<(u64, u64)> {
            None
        }
    }

    #[test]
    fn a_listing_stops_waiting_for_memory_at_its_deadline() {
        let outcome = block_on(poll_once(reserve_in_time(&Exhausted)));
        assert!(matches!(outcome, Some(Err(_))), "{outcome:?}");
    }
}
