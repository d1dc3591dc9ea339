//! The TOML format that describes a mix of operations, used by mix files and the built-in workloads.

use std::collections::HashMap;
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use super::error::{BenchError, BenchResult};
use super::keys::{KeySpace, Order, prefix_end};
use super::options::{DataOptions, Ycsb};
use super::result::WATCH_EVENT;
use super::sessions::mix::{Action, Entry, ReadOptions};
use super::sizes::{Sizes, Values};
use super::watchers::{QUIET_PERIOD, WatchPlan};

const MAX_FILE_BYTES: usize = 1 << 20;
const MAX_WATCHERS: usize = 1_000_000;

/// A mix file. Settings that an operation omits come from the command line.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct MixFile {
    /// Operations with their weights.
    pub(crate) operation: Vec<OperationEntry>,
    /// Watchers that run alongside the operations.
    #[serde(default)]
    pub(crate) watch: Vec<WatchEntry>,
}

/// One operation of a mix.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub(crate) struct OperationEntry {
    /// put, insert, get, range, scan, pages, delete, txn-put, txn-get, cas, read-modify-write,
    /// lease-grant, lease-put.
    pub(crate) action: String,
    /// Name in the results; defaults to the action.
    pub(crate) name: Option<String>,
    /// Relative frequency; defaults to 1, and 0 disables the operation.
    pub(crate) weight: Option<f64>,
    /// Prefix of the keys.
    pub(crate) key_prefix: Option<String>,
    /// Number of keys.
    pub(crate) key_space_size: Option<u64>,
    /// Size of a key.
    #[serde(deserialize_with = "sizes")]
    pub(crate) key_size: Option<String>,
    /// Size of a value.
    #[serde(deserialize_with = "sizes")]
    pub(crate) val_size: Option<String>,
    /// Key distribution: sequential, uniform, zipfian or latest.
    pub(crate) key_order: Option<String>,
    /// `linearizable` (`l`) or `serializable` (`s`).
    pub(crate) consistency: Option<String>,
    /// Maximum number of keys that a range, scan or page returns.
    pub(crate) limit: i64,
    /// Omit the values.
    pub(crate) keys_only: bool,
    /// Return only the count.
    pub(crate) count_only: bool,
    /// Read all pages at the revision of the first page.
    pub(crate) pinned: bool,
    /// Keys per transaction.
    pub(crate) txn_ops: Option<usize>,
    /// Time to live of granted leases, in seconds.
    pub(crate) ttl: Option<i64>,
}

/// Accepts a number or a string. It is validated here, so that an error has its line.
fn sizes<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    let text = match toml::Value::deserialize(input)? {
        toml::Value::String(text) => text,
        other => other.to_string(),
    };
    text.parse::<Sizes>().map_err(D::Error::custom)?;
    Ok(Some(text))
}

/// Reads a mix file.
pub(crate) fn read(path: &Path) -> BenchResult<String> {
    let name = path.display();
    let mut text = String::new();
    std::fs::File::open(path)
        .and_then(|file| {
            file.take(MAX_FILE_BYTES as u64 + 1)
                .read_to_string(&mut text)
        })
        .map_err(BenchError::local(name.to_string()))?;
    if text.len() > MAX_FILE_BYTES {
        return Err(BenchError::Options(format!(
            "mix {name} is larger than 1 MiB"
        )));
    }
    Ok(text)
}

/// Watchers that run alongside a mix.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct WatchEntry {
    /// The prefix to watch.
    pub(crate) key_prefix: String,
    /// Number of watchers.
    pub(crate) watchers: usize,
}

/// A mix ready to run.
pub(crate) struct Mix {
    /// Names of the operations, by index.
    pub(crate) names: Vec<String>,
    /// The operations.
    pub(crate) entries: Vec<Entry>,
    /// The watchers, if any. Their operation's name is the last element of `names`.
    pub(crate) watch: Option<WatchPlan>,
    /// Key spaces to populate before the run, with their values.
    pub(crate) to_load: Vec<(Arc<KeySpace>, Arc<Values>)>,
}

/// The built-in YCSB mixes.
#[must_use]
pub(crate) fn ycsb(workload: Ycsb) -> &'static str {
    match workload {
        Ycsb::A => include_str!("mixes/ycsb-a.toml"),
        Ycsb::B => include_str!("mixes/ycsb-b.toml"),
        Ycsb::C => include_str!("mixes/ycsb-c.toml"),
        Ycsb::D => include_str!("mixes/ycsb-d.toml"),
        Ycsb::E => include_str!("mixes/ycsb-e.toml"),
        Ycsb::F => include_str!("mixes/ycsb-f.toml"),
    }
}

/// The built-in Kubernetes-like mix, with all its keys under `prefix`.
pub(crate) fn kubernetes(prefix: &str) -> BenchResult<MixFile> {
    let mut file = MixFile::parse("kubernetes", include_str!("mixes/kubernetes.toml"))?;
    let written = file
        .operation
        .iter_mut()
        .flat_map(|operation| &mut operation.key_prefix);
    let watched = file.watch.iter_mut().map(|watch| &mut watch.key_prefix);
    written
        .chain(watched)
        .for_each(|own| own.insert_str(0, prefix));
    Ok(file)
}

impl MixFile {
    /// Parses a mix file.
    ///
    /// # Errors
    /// [`BenchError::Options`] with the position of the first error.
    pub(crate) fn parse(name: &str, text: &str) -> BenchResult<Self> {
        let file: Self = toml::from_str(text)
            .map_err(|error| BenchError::Options(format!("mix {name}: {error}")))?;
        if file.operation.is_empty() {
            return Err(BenchError::Options(format!("mix {name} has no operations")));
        }
        Ok(file)
    }

    /// The operations that run, each with its number in the file.
    pub(crate) fn enabled(&self) -> impl Iterator<Item = (u32, &OperationEntry)> {
        (1..)
            .zip(&self.operation)
            .filter(|(_, operation)| operation.weight != Some(0.0))
    }

    fn check(&self) -> BenchResult<()> {
        let watchers = self.watch.iter().map(|watch| watch.watchers);
        let problem = if self.enabled().next().is_none() {
            "a mix needs an operation with a weight above zero".to_owned()
        } else if watchers.fold(0, usize::saturating_add) > MAX_WATCHERS {
            format!("a mix may have at most {MAX_WATCHERS} watchers")
        } else if self
            .enabled()
            .any(|(_, operation)| operation.name.as_deref() == Some(WATCH_EVENT))
        {
            format!("the name {WATCH_EVENT:?} is reserved for the watchers")
        } else {
            return Ok(());
        };
        Err(BenchError::Options(problem))
    }

    /// Builds the mix, taking omitted settings from `data`.
    ///
    /// # Errors
    /// [`BenchError::Options`] for values out of range.
    pub(crate) fn build(&self, data: &DataOptions) -> BenchResult<Mix> {
        self.check()?;

        let mut builder = Builder {
            data,
            spaces: Vec::new(),
            values: HashMap::new(),
        };
        let mut mix = Mix {
            names: Vec::new(),
            entries: Vec::new(),
            watch: None,
            to_load: Vec::new(),
        };
        for (_, operation) in self.enabled() {
            let entry = builder.entry(operation, mix.names.len(), !self.watch.is_empty())?;
            let needs_keys = !matches!(
                entry.action,
                Action::Put | Action::Insert | Action::TxnPut { .. } | Action::LeaseGrant { .. }
            );
            let is_listed = mix
                .to_load
                .iter()
                .any(|(space, _)| Arc::ptr_eq(space, &entry.keys));
            if needs_keys && !is_listed {
                mix.to_load
                    .push((Arc::clone(&entry.keys), Arc::clone(&entry.values)));
            }
            mix.names.push(
                operation
                    .name
                    .clone()
                    .unwrap_or_else(|| operation.action.clone()),
            );
            mix.entries.push(entry);
        }
        mix.watch = self.watch_plan(mix.names.len());
        if mix.watch.is_some() {
            mix.names.push(WATCH_EVENT.into());
        }
        Ok(mix)
    }

    fn watch_plan(&self, operation: usize) -> Option<WatchPlan> {
        let intervals: Vec<_> = self
            .watch
            .iter()
            .flat_map(|watch| {
                let key = watch.key_prefix.as_bytes().to_vec();
                std::iter::repeat_n((key.clone(), prefix_end(&key)), watch.watchers)
            })
            .collect();
        (!intervals.is_empty()).then_some(WatchPlan {
            operation,
            streams: 1,
            watchers: intervals.len(),
            intervals,
            expiries: false,
            quiet: QUIET_PERIOD,
        })
    }
}

/// Shares key spaces and value pools between operations with equal settings.
struct Builder<'a> {
    data: &'a DataOptions,
    spaces: Vec<Arc<KeySpace>>,
    values: HashMap<String, Arc<Values>>,
}

impl Builder<'_> {
    fn entry(
        &mut self,
        from: &OperationEntry,
        operation: usize,
        stamped: bool,
    ) -> BenchResult<Entry> {
        let weight = from.weight.unwrap_or(1.0);
        if !(weight > 0.0 && weight.is_finite()) {
            let message = format!(
                "operation {:?}: its weight must be zero or more",
                from.action
            );
            return Err(BenchError::Options(message));
        }
        let keys = self.space(from)?;
        let default_order = if self.data.sequential_keys {
            "sequential"
        } else {
            &self.data.key_order
        };
        let order = from.key_order.as_deref().unwrap_or(default_order);
        let exponent = self.data.zipf_exponent;
        if !(exponent > 0.0 && exponent < 1.0) {
            return Err(BenchError::Options(
                "--zipf-exponent must be between 0 and 1".into(),
            ));
        }
        Ok(Entry {
            operation,
            weight,
            action: action(from, &keys)?,
            read: read_options(from)?,
            order: Order::parse(order, keys.count(), exponent)?,
            keys,
            values: self.values(from)?,
            stamped,
        })
    }

    fn space(&mut self, from: &OperationEntry) -> BenchResult<Arc<KeySpace>> {
        let prefix = from
            .key_prefix
            .clone()
            .unwrap_or_else(|| self.data.key_prefix.clone());
        let count = from.key_space_size.unwrap_or(self.data.key_space_size);
        let sizes = from
            .key_size
            .as_deref()
            .map(str::parse::<Sizes>)
            .transpose()
            .map_err(BenchError::Options)?;

        // An operation without a key size uses the keys of an earlier one, so that a reader finds what a writer puts.
        let shared = self.spaces.iter().find(|space| {
            space.prefix() == prefix.as_bytes()
                && space.count() == count
                && sizes.as_ref().is_none_or(|sizes| sizes == space.sizes())
        });
        if let Some(space) = shared {
            return Ok(Arc::clone(space));
        }

        let sizes = sizes.unwrap_or_else(|| self.data.key_size.clone());
        let space = Arc::new(KeySpace::new(&prefix, sizes, count)?);
        self.spaces.push(Arc::clone(&space));
        Ok(space)
    }

    fn values(&mut self, from: &OperationEntry) -> BenchResult<Arc<Values>> {
        let sizes: Sizes = match &from.val_size {
            Some(text) => text.parse().map_err(BenchError::Options)?,
            None => self.data.val_size.clone(),
        };
        let seed = self.data.seed;
        let pool = self
            .values
            .entry(format!("{sizes:?}"))
            .or_insert_with(|| Arc::new(Values::new(sizes, seed)));
        Ok(Arc::clone(pool))
    }
}

fn read_options(from: &OperationEntry) -> BenchResult<ReadOptions> {
    let serializable = match from.consistency.as_deref() {
        None | Some("l" | "linearizable") => false,
        Some("s" | "serializable") => true,
        Some(other) => {
            return Err(BenchError::Options(format!(
                "consistency {other:?} is not linearizable (l) or serializable (s)"
            )));
        }
    };
    Ok(ReadOptions {
        serializable,
        limit: from.limit,
        keys_only: from.keys_only,
        count_only: from.count_only,
        revision: 0,
    })
}

fn action(from: &OperationEntry, keys: &KeySpace) -> BenchResult<Action> {
    Ok(match from.action.as_str() {
        "put" => Action::Put,
        "insert" => Action::Insert,
        "get" => Action::Get,
        "range" => Action::Range {
            key: keys.prefix().to_vec(),
            end: keys.end(),
        },
        "scan" => Action::Scan,
        "pages" => Action::Pages {
            pinned: from.pinned,
        },
        "delete" => Action::Delete,
        "txn-put" => {
            let operations = from.txn_ops.unwrap_or(1);
            if operations == 0 || operations as u64 > keys.count() {
                return Err(BenchError::Options(format!(
                    "{operations} puts per transaction need as many keys, and at least one; there \
                     are {} keys",
                    keys.count()
                )));
            }
            Action::TxnPut { operations }
        }
        "txn-get" => Action::TxnGet,
        "cas" => Action::CompareAndSwap,
        "read-modify-write" => Action::ReadModifyWrite,
        "lease-grant" => Action::LeaseGrant {
            ttl: from.ttl.unwrap_or(60),
            attach: false,
        },
        "lease-put" => Action::LeaseGrant {
            ttl: from.ttl.unwrap_or(60),
            attach: true,
        },
        other => {
            return Err(BenchError::Options(format!(
                "action {other:?} is not put, insert, get, range, scan, pages, delete, txn-put, txn-get, cas, read-modify-write, lease-grant or lease-put"
            )));
        }
    })
}
