//! Populates key spaces before a workload that reads them.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use super::error::{BenchError, BenchResult};
use super::keys::{KeySpace, Order};
use super::messages::{requests, responses};
use super::method::Method;
use super::mix_file::Mix;
use super::options::{RateList, RunOptions};
use super::plan::Plan;
use super::report::printer;
use super::run::run;
use super::servers::Servers;
use super::sessions::mix::{Action, Entry, ReadOptions};
use super::sizes::Values;

/// Number of connections and clients used for loading.
const CONNECTIONS: usize = 4;
const CLIENTS: usize = 400;

/// Whether the store appears to hold the keys of `space`. A count alone would include keys of another size under the same prefix,
/// so three keys are also looked up. Prints a note if their values have other sizes than `values`.
fn is_loaded(space: &KeySpace, values: &Values, servers: &Servers) -> BenchResult<bool> {
    let mut client = servers.client()?;
    let (first, end) = space.interval();
    if (client.count(&first, &end)?.0 as u64) < space.count() {
        return Ok(false);
    }
    let mut other_length = None;
    for index in [0, space.count() / 2, space.count() - 1] {
        let mut key = Vec::new();
        space.write(index, &mut key);
        let request = requests::Range {
            key: &key,
            ..Default::default()
        };
        let response = client.call(Method::Range, |out| request.write(out))?;
        let Some(found) = responses::range_keys(&response).next() else {
            return Ok(false);
        };
        if !values.allows_length(found.value.len()) {
            other_length = Some(found.value.len());
        }
    }
    if let Some(length) = other_length {
        printer::error_line(format!(
            "NOTE: the keys exist already, and a value has {length} bytes; to load values of --val-size, choose another --key-prefix"
        ));
    }
    Ok(true)
}

/// Puts every key of `space` unless the store already has them. Returns whether it loaded them.
///
/// # Errors
/// [`BenchError`] if loading fails.
pub(crate) fn load(
    space: &Arc<KeySpace>,
    values: &Arc<Values>,
    options: &RunOptions,
    servers: &Servers,
    stop: &Arc<AtomicBool>,
) -> BenchResult<bool> {
    if is_loaded(space, values, servers)? {
        return Ok(false);
    }
    put_all(space, values, options, servers, stop)?;
    Ok(true)
}

/// Puts every key of `space`, whether or not it exists.
pub(crate) fn put_all(
    space: &KeySpace,
    values: &Arc<Values>,
    options: &RunOptions,
    servers: &Servers,
    stop: &Arc<AtomicBool>,
) -> BenchResult<()> {
    let mut options = options.clone();
    options.conns = CONNECTIONS;
    options.clients = Some(CLIENTS);
    options.threads = Some(1);
    options.total = Some(space.count());
    options.warm_up = Some(Duration::ZERO);
    options.rate = RateList(Vec::new());
    options.search_p99 = None;
    options.compact_every = None;
    options.output.hdr_log = None;
    options.output.probe_dir = None;
    // Use a separate key space, so that the workload's sequence still starts at the first key.
    let prefix = String::from_utf8_lossy(space.prefix()).into_owned();
    let keys = Arc::new(KeySpace::new(
        &prefix,
        space.sizes().clone(),
        space.count(),
    )?);
    let entry = Entry {
        operation: 0,
        weight: 1.0,
        action: Action::Put,
        read: ReadOptions::default(),
        keys,
        order: Order::Sequential,
        values: Arc::clone(values),
        stamped: false,
    };
    let mix = Mix {
        names: vec!["load".into()],
        entries: vec![entry],
        watch: None,
        to_load: Vec::new(),
    };
    let plan = Plan::of_mix("load", &options, mix)?;
    let result = run(&plan, &options, servers, stop)?.result;
    let failures = result
        .operations
        .iter()
        .map(|operation| operation.failures)
        .sum::<u64>();
    match result.ended_early {
        Some(why) => Err(BenchError::Partial(format!("loading: {why}"))),
        None if failures > 0 => Err(BenchError::Partial(format!(
            "loading: {failures} puts failed: {:?}",
            result.errors
        ))),
        None => Ok(()),
    }
}
