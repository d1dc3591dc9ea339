//! Counts requests by the API version that the client reports, which shows whether any clients still need an upgrade.

use super::{
    Exposition, Kind,
    cells::{Sums, count_client_cell},
};
use crate::runtime::scope::MemberLocal;
use std::cell::RefCell;

/// Clients can report any string, so the number of label values is limited. The last label collects all remaining versions.
const MAX_LABELS: usize = 8;
const OVERFLOW_INDEX: usize = MAX_LABELS - 1;
const MAX_VERSION_BYTES: usize = 32;

/// The label for all remaining versions. A client that reports this very string is counted under it too, because a series must not
/// appear twice.
const OVERFLOW_LABEL: &str = "others";

/// Each version has one cell for unary requests and one for streams.
pub(super) const CELLS: usize = 2 * MAX_LABELS;

/// The versions seen so far, in the order of their cells.
static VERSIONS: MemberLocal<Vec<String>> = MemberLocal::new();

thread_local! {
    /// This thread's copy of `VERSIONS`, which avoids the lock.
    static CACHED_VERSIONS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Counts a unary request or a stream.
pub(crate) fn count_client(version: &str, is_stream: bool) {
    let known = |all: &Vec<String>| all.iter().position(|seen| seen == version);
    // A full table never changes, so if this thread's copy is full, an unknown version needs no lookup under the lock.
    let is_other = |all: &Vec<String>| {
        all.len() == OVERFLOW_INDEX
            || version.len() > MAX_VERSION_BYTES
            || version == OVERFLOW_LABEL
    };
    let index = CACHED_VERSIONS
        .with_borrow(|all| known(all).or_else(|| is_other(all).then_some(OVERFLOW_INDEX)));
    let index = index.unwrap_or_else(|| register(version));
    count_client_cell(2 * index + usize::from(is_stream));
}

/// Finds or registers a version that is not in this thread's copy, and returns its index.
fn register(version: &str) -> usize {
    VERSIONS.with(|all| {
        let index = all.iter().position(|seen| seen == version);
        let index = index.unwrap_or_else(|| {
            if all.len() == OVERFLOW_INDEX {
                return OVERFLOW_INDEX;
            }
            all.push(version.to_owned());
            all.len() - 1
        });
        CACHED_VERSIONS.with_borrow_mut(|known| known.clone_from(all));
        index
    })
}

pub(super) fn write(sums: &Sums, to: &mut Exposition) {
    let name = "etcd_server_client_requests_total";
    let help = "Requests and streams, by client API version.";
    to.family(Kind::Counter, name, help);
    let all = VERSIONS.get();
    for (index, counts) in sums.clients().chunks_exact(2).enumerate() {
        let version = match index {
            OVERFLOW_INDEX => OVERFLOW_LABEL,
            index => all.get(index).map_or("", String::as_str),
        };
        for (kind, count) in ["unary", "stream"].into_iter().zip(counts) {
            if *count > 0 {
                let labels = [("client_api_version", version), ("type", kind)];
                to.sample(name, &labels, *count as f64);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_version_labels_is_limited() {
        count_client("others", false);
        for number in 0..20 {
            count_client(&format!("t{number}"), number % 2 == 0);
        }
        count_client(&"long".repeat(20), false);
        count_client("t1", false);
        let mut text = Exposition::default();
        write(&Sums::take(), &mut text);
        let text = text.finish();
        assert!(text.contains("{client_api_version=\"t1\",type=\"unary\"} 2"));
        assert!(text.contains("{client_api_version=\"t2\",type=\"stream\"} 1"));
        let others = "{client_api_version=\"others\",type=\"unary\"}";
        assert_eq!(text.matches(others).count(), 1);
        assert!(!text.contains("t19") && !text.contains("long"));
    }
}
