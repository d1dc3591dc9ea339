//! Calls by the version of the API that their clients say they speak: who is still to be upgraded?

use super::{
    cells::{Sums, count_client_cell},
    text::{Exposition, Kind},
};
use std::{
    cell::RefCell,
    sync::{Mutex, PoisonError},
};

/// Clients may say what they like: so many versions are told apart, and the calls of all others are counted together.
const KEPT: usize = 8;
const OTHERS: usize = KEPT - 1;
const LONGEST: usize = 32;

/// Who calls a version so is among them: no line of the metrics may come twice.
const NAME_OF_OTHERS: &str = "others";

/// One for calls and one for streams of each version.
pub(super) const CELLS: usize = 2 * KEPT;

/// Those that have been met, in the order of their cells.
static VERSIONS: Mutex<Vec<String>> = Mutex::new(Vec::new());

thread_local! {
    /// What this thread knows of them, so that it need not ask.
    static KNOWN: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Counts a call or a stream.
pub(crate) fn count_client(version: &str, is_stream: bool) {
    let known = |all: &Vec<String>| all.iter().position(|it| it == version);
    // Once no more can be told apart, what this thread knows is all that there is.
    let is_other = |all: &Vec<String>| {
        all.len() == OTHERS || version.len() > LONGEST || version == NAME_OF_OTHERS
    };
    let place = KNOWN.with_borrow(|all| known(all).or_else(|| is_other(all).then_some(OTHERS)));
    let place = place.unwrap_or_else(|| meet(version));
    count_client_cell(2 * place + usize::from(is_stream));
}

/// The place of a version that this thread does not know.
fn meet(version: &str) -> usize {
    let mut all = VERSIONS.lock().unwrap_or_else(PoisonError::into_inner);
    let place = all.iter().position(|it| it == version);
    let place = place.unwrap_or_else(|| {
        if all.len() == OTHERS {
            return OTHERS;
        }
        all.push(version.to_owned());
        all.len() - 1
    });
    KNOWN.with_borrow_mut(|known| known.clone_from(&all));
    place
}

pub(super) fn write(sums: &Sums, to: &mut Exposition) {
    let name = "etcd_server_client_requests_total";
    let help = "Requests and streams, by client API version.";
    to.family(Kind::Counter, name, help);
    let all = VERSIONS
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .clone();
    for (place, counts) in sums.clients().chunks_exact(2).enumerate() {
        let version = match place {
            OTHERS => NAME_OF_OTHERS,
            place => all.get(place).map_or("", String::as_str),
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
    fn some_versions_are_told_apart() {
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
