//! Builds the plan for each workload subcommand.

use std::sync::Arc;

use super::clock::{Nanos, SECOND};
use super::error::{BenchError, BenchResult};
use super::keys::{Inserts, KeySpace, prefix_end};
use super::mix_file::{self, MixFile, OperationEntry};
use super::options::{RunOptions, WatchOptions, Workload};
use super::plan::{CommonOptions, Group, MakeDriver, Plan, mix_groups, share};
use super::result::WATCH_EVENT;
use super::sessions::contention::{ContentionSession, Contest};
use super::sessions::keep_alive::KeepAliveSession;
use super::sessions::mix::{Action, Entry};
use super::storm::StormDriver;
use super::watchers::{QUIET_PERIOD, WatchPlan};

/// How long to wait for a lease's expiry beyond its TTL, in seconds.
const EXPIRY_SLACK_SECONDS: Nanos = 5;

impl Plan {
    /// A workload of one operation.
    fn single(name: &str, run: &RunOptions, operation: OperationEntry) -> BenchResult<Self> {
        let file = MixFile {
            operation: vec![operation],
            watch: Vec::new(),
        };
        Self::of_mix(name, run, file.build(&run.data)?)
    }

    /// Builds the plan of a workload. `revision` returns the store's current revision, for `--revision-lag`.
    ///
    /// # Errors
    /// [`BenchError`] for invalid options.
    pub(crate) fn new(
        workload: &Workload,
        revision: impl Fn() -> BenchResult<i64>,
    ) -> BenchResult<Self> {
        Self::after(&Inserts::default(), workload, revision)
    }

    /// Like [`Plan::new`], for a run that follows those which made `inserts`.
    pub(crate) fn after(
        inserts: &Inserts,
        workload: &Workload,
        revision: impl Fn() -> BenchResult<i64>,
    ) -> BenchResult<Self> {
        let of_file = |name: &str, run: &RunOptions, file: MixFile| {
            let mix = file.build(&run.data)?;
            let spaces = mix.entries.iter().map(|entry| Arc::clone(&entry.keys));
            inserts.resume(spaces.collect());
            Self::of_mix(name, run, mix)
        };
        let of_text = |name: &str, run, text: &str| of_file(name, run, MixFile::parse(name, text)?);
        let entry = |action: &str| OperationEntry {
            action: action.into(),
            ..Default::default()
        };
        match workload {
            Workload::Put(run) => Self::single("put", run, entry("put")),
            Workload::Delete(run) => Self::single("delete", run, entry("delete")),
            Workload::Cas(run) => Self::single("cas", run, entry("cas")),
            Workload::Get { run, read } => {
                let mut get = entry("get");
                get.consistency = Some(read.consistency.clone());
                Self::single("get", run, get)
            }
            Workload::Range { .. } | Workload::Pages { .. } => Self::read_plan(workload, revision),
            Workload::TxnPut { run, txn_ops } => Self::single(
                "txn-put",
                run,
                OperationEntry {
                    txn_ops: Some(*txn_ops),
                    ..entry("txn-put")
                },
            ),
            Workload::TxnMixed {
                run,
                read,
                rw_ratio,
            } => {
                let reads = OperationEntry {
                    consistency: Some(read.consistency.clone()),
                    weight: Some(*rw_ratio),
                    ..entry("txn-get")
                };
                Self::txn_mixed(run, reads, entry("txn-put"))
            }
            Workload::Watch { run, watch } => Self::fan_out(run, watch),
            Workload::WatchLatency(run) => Self::watch_latency(run),
            Workload::LeaseGrant { run, ttl } => Self::single(
                "lease-grant",
                run,
                OperationEntry {
                    ttl: Some(*ttl),
                    ..entry("lease-grant")
                },
            ),
            Workload::LeaseKeepalive { run, ttl } => Self::keep_alive(run, *ttl),
            Workload::LeaseStorm { run, ttl } => Self::lease_storm(run, *ttl),
            Workload::Lock { run, names } => Self::contention(Contest::Lock, run, *names),
            Workload::Election { run, names } => Self::contention(Contest::Election, run, *names),
            Workload::ConnStorm(run) => Self::storm(run),
            Workload::Kubernetes(run) => {
                let file = mix_file::kubernetes(&run.data.key_prefix)?;
                of_file("kubernetes", run, file)
            }
            Workload::Ycsb { run, workload } => {
                let name = format!("ycsb-{workload:?}").to_lowercase();
                of_text(&name, run, mix_file::ycsb(*workload))
            }
            Workload::Mix { run, file } => {
                of_text(&file.display().to_string(), run, &mix_file::read(file)?)
            }
        }
    }

    fn txn_mixed(
        run: &RunOptions,
        reads: OperationEntry,
        puts: OperationEntry,
    ) -> BenchResult<Self> {
        let file = MixFile {
            operation: vec![reads, puts],
            watch: Vec::new(),
        };
        Self::of_mix("txn-mixed", run, file.build(&run.data)?)
    }

    fn read_plan(
        workload: &Workload,
        revision: impl Fn() -> BenchResult<i64>,
    ) -> BenchResult<Self> {
        let (Workload::Range { run, read, .. } | Workload::Pages { run, read, .. }) = workload
        else {
            unreachable!("the workload must be Range or Pages")
        };
        let consistency = Some(read.consistency.clone());
        let mut operation = OperationEntry {
            consistency,
            ..Default::default()
        };
        let lag = match workload {
            Workload::Pages {
                limit,
                pinned,
                revision_lag,
                ..
            } => {
                operation.action = "pages".into();
                (operation.limit, operation.pinned) = (*limit, *pinned);
                *revision_lag
            }
            Workload::Range { range, .. } => {
                operation.action = "range".into();
                operation.limit = range.limit;
                (operation.keys_only, operation.count_only) = (range.keys_only, range.count_only);
                range.revision_lag
            }
            _ => 0,
        };
        let file = MixFile {
            operation: vec![operation],
            watch: Vec::new(),
        };
        let mut mix = file.build(&run.data)?;
        if let (Workload::Range { range, .. }, Some(entry)) = (workload, mix.entries.first_mut()) {
            let key = range.from.clone().into_bytes();
            let end = match &range.to {
                Some(end) => end.clone().into_bytes(),
                None if range.prefix => prefix_end(&key),
                None => Vec::new(),
            };
            entry.action = Action::Range { key, end };
            mix.to_load.clear();
        }
        if lag > 0 {
            let read_revision = revision()? - lag;
            if read_revision < 1 {
                return Err(BenchError::Options(format!(
                    "--revision-lag {lag}: the store has fewer revisions than that"
                )));
            }
            mix.entries
                .iter_mut()
                .for_each(|entry| entry.read.revision = read_revision);
        }
        let name = if matches!(workload, Workload::Range { .. }) {
            "range"
        } else {
            "pages"
        };
        Self::of_mix(name, run, mix)
    }

    /// The operation that puts timestamped values to `count` keys, and their key space.
    fn stamped_puts(run: &RunOptions, count: u64) -> BenchResult<(Vec<Entry>, Arc<KeySpace>)> {
        let operation = OperationEntry {
            action: "put".into(),
            key_space_size: Some(count),
            ..Default::default()
        };
        let file = MixFile {
            operation: vec![operation],
            watch: Vec::new(),
        };
        let mut entries = file.build(&run.data)?.entries;
        entries
            .iter_mut()
            .for_each(|entry: &mut Entry| entry.stamped = true);
        let Some(space) = entries.first().map(|entry| Arc::clone(&entry.keys)) else {
            unreachable!("the mix must have one operation")
        };
        Ok((entries, space))
    }

    fn fan_out(run: &RunOptions, watch: &WatchOptions) -> BenchResult<Self> {
        let (conns, streams, per_stream) =
            (watch.watch_conns, watch.streams, watch.watch_per_stream);
        if conns == 0 || streams == 0 || per_stream == 0 {
            let text = "--watch-conns, --streams and --watch-per-stream must be at least 1";
            return Err(BenchError::Options(text.into()));
        }
        let (puts, space) = Self::stamped_puts(run, watch.watched_key_total)?;
        let intervals = (0..watch.watched_key_total)
            .map(|index| {
                let mut key = Vec::new();
                space.write(index, &mut key);
                (key, Vec::new())
            })
            .collect();
        let plan = WatchPlan {
            operation: 1,
            streams,
            watchers: per_stream,
            intervals,
            expiries: false,
            quiet: QUIET_PERIOD,
        };
        Ok(Self {
            name: "watch".into(),
            operations: vec!["put".into(), WATCH_EVENT.into()],
            groups: mix_groups(run, puts, Some(plan), conns)?,
            to_load: Vec::new(),
            cost_per: Some(1),
        })
    }

    fn watch_latency(run: &RunOptions) -> BenchResult<Self> {
        let (puts, space) = Self::stamped_puts(run, run.data.key_space_size)?;
        let intervals = vec![(space.prefix().to_vec(), space.end())];
        let plan = WatchPlan {
            operation: 1,
            streams: 1,
            watchers: 1,
            intervals,
            expiries: false,
            quiet: QUIET_PERIOD,
        };
        Ok(Self {
            name: "watch-latency".into(),
            operations: vec!["put".into(), WATCH_EVENT.into()],
            groups: mix_groups(run, puts, Some(plan), 1)?,
            to_load: Vec::new(),
            cost_per: Some(0),
        })
    }

    fn lease_storm(run: &RunOptions, ttl: i64) -> BenchResult<Self> {
        // A key that is put again moves to the new lease, and the old one then expires without an event. So use every digit of the key.
        let prefix = run.data.key_prefix.as_bytes().to_vec();
        let digits = run.data.key_size.smallest().saturating_sub(prefix.len());
        let keys = 10_u64.saturating_pow(digits as u32);
        let operation = OperationEntry {
            action: "lease-put".into(),
            ttl: Some(ttl),
            key_order: Some("sequential".into()),
            key_space_size: Some(keys.max(run.data.key_space_size)),
            ..Default::default()
        };
        let file = MixFile {
            operation: vec![operation],
            watch: Vec::new(),
        };
        let mut mix = file.build(&run.data)?;
        mix.names = vec!["grant and put".into(), "expiry".into()];
        mix.watch = Some(WatchPlan {
            operation: 1,
            streams: 1,
            watchers: 1,
            intervals: vec![(prefix.clone(), prefix_end(&prefix))],
            expiries: true,
            quiet: (ttl.max(0) as Nanos + EXPIRY_SLACK_SECONDS) * SECOND,
        });
        Self::of_mix("lease-storm", run, mix)
    }

    fn keep_alive(run: &RunOptions, ttl: i64) -> BenchResult<Self> {
        let group = CommonOptions::new(run)?
            .group(move |context, clients, _| KeepAliveSession::new(ttl, clients, context.links));
        Ok(Self {
            name: "lease-keepalive".into(),
            operations: vec!["lease grant".into(), "keep-alive".into()],
            groups: vec![group],
            to_load: Vec::new(),
            cost_per: None,
        })
    }

    fn contention(contest: Contest, run: &RunOptions, names: usize) -> BenchResult<Self> {
        if names == 0 {
            return Err(BenchError::Options("--names must be at least 1".into()));
        }
        let ttl = 60 + 2 * run.duration.as_secs() as i64;
        let prefix = run.data.key_prefix.clone();
        let names: Vec<Vec<u8>> = (0..names)
            .map(|name| format!("{prefix}contest-{name}").into_bytes())
            .collect();
        let all_clients = super::plan::clients(run);
        let group = CommonOptions::new(run)?.group(move |context, clients, _| {
            // Each worker numbers its clients from 0, so it continues with the names where the previous one stopped.
            let earlier: usize = (0..context.index)
                .map(|index| share(all_clients, index, context.threads))
                .sum();
            let mut own_names = names.clone();
            own_names.rotate_left(earlier % names.len());
            ContentionSession::new(contest, own_names, ttl, clients)
        });
        let (name, acquire, release) = match contest {
            Contest::Lock => ("lock", "lock", "unlock"),
            Contest::Election => ("election", "campaign", "resign"),
        };
        Ok(Self {
            name: name.into(),
            operations: vec!["lease grant".into(), acquire.into(), release.into()],
            groups: vec![group],
            to_load: Vec::new(),
            cost_per: Some(ContentionSession::ACQUIRE),
        })
    }

    fn storm(run: &RunOptions) -> BenchResult<Self> {
        let CommonOptions {
            conns,
            threads,
            total,
            rate,
            timeout,
            ..
        } = CommonOptions::new(run)?;
        if rate.is_some() {
            let text = "conn-storm runs in a closed loop: --rate does not apply";
            return Err(BenchError::Options(text.into()));
        }
        let key = run.data.key_prefix.clone().into_bytes();
        let make: MakeDriver = Box::new(move |context| {
            let total =
                total.map(|total| share(total as usize, context.index, context.threads) as u64);
            let (stop, sender) = (Arc::clone(&context.stop), context.sender.clone());
            Box::new(
                StormDriver::new(
                    context.links,
                    key.clone(),
                    context.operations,
                    total,
                    stop,
                    sender,
                )
                .with_timeout(timeout),
            )
        });
        Ok(Self {
            name: "conn-storm".into(),
            operations: vec!["connect".into(), "first answer".into()],
            groups: vec![Group {
                threads,
                links: conns,
                follower: false,
                value_bytes: None,
                make,
            }],
            to_load: Vec::new(),
            cost_per: Some(StormDriver::FIRST_RESPONSE),
        })
    }
}

impl Workload {
    /// The options common to all workloads.
    #[must_use]
    pub(crate) fn run_options(&self) -> &RunOptions {
        match self {
            Self::Put(run)
            | Self::Delete(run)
            | Self::Cas(run)
            | Self::WatchLatency(run)
            | Self::ConnStorm(run)
            | Self::Kubernetes(run)
            | Self::Get { run, .. }
            | Self::Range { run, .. }
            | Self::Pages { run, .. }
            | Self::TxnPut { run, .. }
            | Self::TxnMixed { run, .. }
            | Self::Watch { run, .. }
            | Self::LeaseGrant { run, .. }
            | Self::LeaseKeepalive { run, .. }
            | Self::LeaseStorm { run, .. }
            | Self::Lock { run, .. }
            | Self::Election { run, .. }
            | Self::Ycsb { run, .. }
            | Self::Mix { run, .. } => run,
        }
    }

    /// Mutable access to the options common to all workloads.
    pub(crate) fn run_options_mut(&mut self) -> &mut RunOptions {
        match self {
            Self::Put(run)
            | Self::Delete(run)
            | Self::Cas(run)
            | Self::WatchLatency(run)
            | Self::ConnStorm(run)
            | Self::Kubernetes(run)
            | Self::Get { run, .. }
            | Self::Range { run, .. }
            | Self::Pages { run, .. }
            | Self::TxnPut { run, .. }
            | Self::TxnMixed { run, .. }
            | Self::Watch { run, .. }
            | Self::LeaseGrant { run, .. }
            | Self::LeaseKeepalive { run, .. }
            | Self::LeaseStorm { run, .. }
            | Self::Lock { run, .. }
            | Self::Election { run, .. }
            | Self::Ycsb { run, .. }
            | Self::Mix { run, .. } => run,
        }
    }
}
