//! Starts a node from its WAL and page file.

use super::forced_jump::ForcedJump;
use super::forcing::force_new_cluster;
use super::log_io::consensus_entry;
use super::{
    Admission, Applying, AutoCompactor, Background, Checkpoints, CorruptionChecks, DedupTable,
    Forwarding, Incoming, IopsLimit, Leases, LogIo, Node, Outgoing, PageFiles, Progress, Reads,
    Retention, Storage, TimeMarks, VersionProposals, WatchedDisk,
};
use crate::apply::Pipeline;
use crate::prefetch::with_pages;
use crate::{NodeError, NodeOptions, membership};
use bytes::Bytes;
use reeve_engine::apply::Applier;
use reeve_engine::btree::{OpenedStore, Store};
use reeve_engine::disk::{Disk, DiskError, FileHandle, Operation};
use reeve_engine::lease::{Lessor, LessorLoad, LessorOptions};
use reeve_engine::members::MemberTable;
use reeve_engine::mvcc::{Budget, State};
use reeve_engine::pages::blocking;
use reeve_engine::rows::run_to_end;
use reeve_engine::wal::{Recovered as RecoveredLog, Replay, Wal};
use reeve_raft::{
    Config, ConfigurationState, Entry, EntryKind, HardState, LogPoint, Output, Raft, Recovered,
};
use std::collections::VecDeque;

/// The result of [`Node::start`].
#[derive(Debug)]
pub struct Started<D> {
    /// The node, before its first turn.
    pub node: Node<D>,
    /// The number of entries to replay.
    pub entries_to_apply: u64,
    /// The commands to replay. If there are many, only the last ones are included. The caller may prefetch their pages with
    /// [`missing_pages`](reeve_engine::mvcc::missing_pages).
    pub commands_to_apply: Vec<Bytes>,
}

impl<D: Disk> Node<D> {
    /// Starts a node from its WAL and its store, which must be opened at a checkpoint from which the WAL continues. Blocks while
    /// pages are loaded. `page_files` is used to receive snapshots.
    ///
    /// # Errors
    /// [`NodeError`]; nothing has been changed.
    pub fn start(
        options: NodeOptions,
        mut disk: D,
        log: RecoveredLog,
        opened: OpenedStore,
        page_files: Box<dyn PageFiles>,
    ) -> Result<Started<D>, NodeError> {
        let mut wal = log.wal;
        let OpenedStore {
            mut store, file, ..
        } = opened;
        let kept_bytes = options.recovered_bytes;
        let mut recovered = recover_log(&mut wal, &mut disk, &store, kept_bytes)?;
        if let Some(jump) = ForcedJump::pending(&wal, &recovered) {
            jump.complete(&options, &mut wal, &mut store, file, &mut disk)?;
            recovered = recover_log(&mut wal, &mut disk, &store, kept_bytes)?;
        }
        let applier = with_pages(store.space(), || Applier::open(&store))?;
        let lessor = load_leases(lessor_options(&options), &store)?;
        let state = applier.state();
        let members = with_pages(store.space(), || MemberTable::load(&store))?;
        let has_left_cluster = options.force_new_cluster && !log.created;
        if log.created {
            // The WAL is written in order, so these entries become durable before any others.
            recovered.entries = membership::bootstrap(&options, &mut wal)?;
            recovered.hard_state.commit = recovered.entries.len() as u64;
        } else if has_left_cluster {
            force_new_cluster(&mut recovered, &mut wal, &store, &mut disk)?;
        }
        let entries_to_apply = wal.last_index() - state.applied_index;
        let commands_to_apply = commands_after(&recovered.entries, state.applied_index);
        let replayed_bytes = commands_to_apply.iter().map(Bytes::len).sum::<usize>() as u64;
        let raft = Raft::new(consensus_config(&options), recovered)?;
        let pipeline = Pipeline::new(applier, members, &options)?;
        let background = Background::new(&store, options.large_store_keys)?;
        allocate_initial_space(&mut store, file, &mut disk)?;
        // Admission control rejects a request before it is proposed if the page file has no space for it. Committed entries must be
        // applied, so they may use the reserve of free pages.
        store.use_reserve(true);
        let storage = Storage::new(wal, store, pipeline);
        let (incarnation, planted) = (options.incarnation, options.planted);
        let node = Node {
            disk: WatchedDisk::new(disk),
            completions: Vec::new(),
            raft,
            output: Output::default(),
            log_io: LogIo::default(),
            progress: Progress::new(&options),
            iops_limit: IopsLimit::new(options.detects_iops_limit),
            forwarding: Forwarding::new(incarnation, options.request_nonce, options.election_ticks),
            dedup: DedupTable::default(),
            admission: Admission::default(),
            time_marks: TimeMarks::new(storage.wal.largest_entry()),
            version_proposals: VersionProposals::new(has_left_cluster),
            quota_proposals: super::QuotaProposals::default(),
            auto_compaction: AutoCompactor::new(options.auto_compaction),
            applying: Applying::new(state.revision),
            reads: Reads::default(),
            leases: Leases::new(lessor, &options),
            checkpoints: Checkpoints::new(options.checkpoints, planted, file, replayed_bytes),
            retention: Retention::new(options.checkpoints, options.load_retention),
            background,
            corruption_checks: CorruptionChecks::new(options.comparison_ticks),
            outgoing: Outgoing::new(options.snapshots, incarnation),
            incoming: Incoming::new(page_files),
            storage,
            options,
        };
        Ok(Started {
            node,
            entries_to_apply,
            commands_to_apply,
        })
    }
}

/// Allocates the store's initial free space. A full disk is not an error, because reads need no space.
fn allocate_initial_space(
    store: &mut Store,
    file: FileHandle,
    disk: &mut impl Disk,
) -> Result<(), NodeError> {
    let Some(request) = store.space_wanted() else {
        return Ok(());
    };
    let (offset, length) = (request.offset, request.length);
    let operation = Operation::Allocate {
        file,
        offset,
        length,
    };
    match blocking::perform(disk, operation) {
        Ok(_) => store.space_granted(request),
        Err(DiskError::NoSpace { .. }) => {
            store.space_refused();
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

fn lessor_options(options: &NodeOptions) -> LessorOptions {
    LessorOptions {
        minimum_ttl: options.minimum_lease_ttl,
        retry_ms: options.lease_retry_ms,
    }
}

pub(super) fn load_leases(options: LessorOptions, store: &Store) -> Result<Lessor, NodeError> {
    let mut lessor = Lessor::new(options);
    let mut load = LessorLoad::default();
    // The time is irrelevant: a lessor sets deadlines only when it becomes primary.
    let loaded = run_to_end(store.space(), || {
        load.step(store, &mut lessor, 0, &mut Budget::unlimited())
    });
    match loaded.map_err(NodeError::from_page_error)? {
        Ok(_) => Ok(lessor),
        Err(refusal) => unreachable!("failed to load leases: {refusal}"),
    }
}

fn consensus_config(options: &NodeOptions) -> Config {
    let mut config = Config {
        election_ticks: options.election_ticks,
        heartbeat_ticks: 1,
        pre_vote: options.pre_vote,
        max_append_bytes: options.append_bytes,
        memory_bytes: options.log_cache_bytes as u64,
        apply_bytes: options.apply_bytes.max(1),
        seed: options.seed,
        incarnation: options.incarnation,
        ..Config::new(options.member_id)
    };
    options.planted.plant(&mut config);
    config
}

/// The configuration at the store's applied index. Before the first entry, it is empty unless the cluster was bootstrapped by an
/// early release, which stored the initial configuration in a WAL record.
fn load_configuration(store: &Store, wal: &Wal) -> Result<ConfigurationState, NodeError> {
    let stored = with_pages(store.space(), || membership::load(store))?;
    Ok(match (stored, wal.configuration()) {
        (Some(bytes), _) => ConfigurationState::from_bytes(&bytes)?,
        (None, bytes) if bytes.is_empty() => ConfigurationState::default(),
        (None, bytes) => ConfigurationState::from_bytes(&bytes)?,
    })
}

fn commands_after(entries: &[Entry], index: u64) -> Vec<Bytes> {
    let is_wanted = |entry: &&Entry| entry.index > index && entry.kind == EntryKind::Command;
    let commands = entries.iter().filter(is_wanted);
    commands.map(|entry| entry.data.clone()).collect()
}

/// The start point of the Raft log, including the entries retained for lagging peers.
fn log_start(wal: &Wal, state: &State) -> LogPoint {
    let applied = LogPoint {
        index: state.applied_index,
        term: state.applied_term,
    };
    let first = wal.first_index();
    let before = first - 1;
    let point = |index| wal.term_of(index).map(|term| LogPoint { index, term });
    if before >= applied.index {
        return applied;
    }
    // The term of the entry before the first retained one is unknown if its segment was deleted.
    point(before).or_else(|| point(first)).unwrap_or(applied)
}

pub(super) fn recover_log(
    wal: &mut Wal,
    disk: &mut dyn Disk,
    store: &Store,
    kept_bytes: u64,
) -> Result<Recovered, NodeError> {
    let state = &with_pages(store.space(), || State::load(store))?;
    let configuration = load_configuration(store, wal)?;
    let (first, last) = (wal.first_index(), wal.last_index());
    let needed = state.applied_index + 1;
    if last < state.applied_index || (last >= needed && first > needed) {
        return Err(NodeError::Gap {
            first,
            last,
            needed,
        });
    }
    let start = log_start(wal, state);
    // Load at least one entry, because `Raft::new` rejects a `Recovered` that has `terms` but no `entries`.
    let end = read_tail(wal, disk, start.index, needed.min(last), kept_bytes)?;
    let hard_state = wal.hard_state();
    Ok(Recovered {
        hard_state: HardState {
            // As in etcd, a cluster starts in term 1, the term of its initial configuration.
            term: hard_state.term.max(1),
            vote: (hard_state.vote != 0).then_some(hard_state.vote),
            commit: hard_state
                .commit
                .max(state.applied_index)
                .max(end.proven_commit),
        },
        configuration,
        start,
        terms: end.terms,
        entries: end.entries,
        applied: state.applied_index,
    })
}

/// The tail of the Raft log, as loaded at startup.
#[derive(Debug, Default)]
struct LogTail {
    /// The first index of each term before `entries`.
    terms: Vec<LogPoint>,
    entries: Vec<Entry>,
    /// An index known to be committed: that of the second-to-last membership change, because a change is proposed only after the
    /// previous one is applied. Raft infers this too, but only from the loaded entries.
    proven_commit: u64,
}

fn read_tail(
    wal: &mut Wal,
    disk: &mut dyn Disk,
    start: u64,
    from: u64,
    kept_bytes: u64,
) -> Result<LogTail, NodeError> {
    let from = from.max(start + 1);
    let mut terms: Vec<LogPoint> = wal
        .term_runs()
        .filter(|_| from <= wal.last_index())
        .map(|(index, term)| LogPoint { index, term })
        .collect();
    trim_terms(&mut terms, start);
    terms.retain(|run| run.index < from);
    let mut entries = VecDeque::new();
    let (mut bytes, mut proven_commit, mut last_change) = (0, 0, 0);
    let mut replay = Replay::new(from);
    loop {
        let batch = replay.next_batch(wal, disk)?;
        if batch.is_empty() {
            return Ok(LogTail {
                terms,
                entries: entries.into(),
                proven_commit,
            });
        }
        for entry in batch {
            let entry = consensus_entry(entry)?;
            if entry.kind == EntryKind::Configuration {
                proven_commit = std::mem::replace(&mut last_change, entry.index);
            }
            bytes += entry.size();
            entries.push_back(entry);
        }
        while bytes > kept_bytes && entries.len() > 1 {
            if let Some(dropped) = entries.pop_front() {
                bytes -= dropped.size();
                if terms.last().is_none_or(|run| run.term != dropped.term) {
                    terms.push(dropped.point());
                }
            }
        }
    }
}

/// Trims `terms`, the first point of each term, so that it describes only the entries after `start`.
fn trim_terms(terms: &mut Vec<LogPoint>, start: u64) {
    let before = terms.partition_point(|run| run.index <= start + 1);
    let Some(last) = before.checked_sub(1) else {
        return;
    };
    terms[last].index = start + 1;
    terms.drain(..last);
}
