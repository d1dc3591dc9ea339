//! Opens the WAL and the page file. Selects a checkpoint from which the WAL can be replayed.

use super::cache_size::{page_cache_bytes, recovered_bytes};
use super::data_directory::DataDirectory;
use super::small_volume::volume_of;
use super::warm_up::warm_up_in_background;
use crate::config::Config;
use crate::metrics::TimedDisk;
pub(crate) use reeve_datadir::REBUILD_ADVICE as REBUILD;
use reeve_datadir::layout::has_wal;
use reeve_engine::btree::{OpenedStore, Store, StoreOptions};
use reeve_engine::disk::{Disk, DiskError, DiskUnavailable, Namespace, OptionalFsync};
use reeve_engine::pages::{
    CheckpointSummary, Corruption, MappedSource, OpenError, PAGE_BYTES, PageSource,
    create_page_file, newest_applied,
};
use reeve_engine::wal::{
    Identity, Notice, Recovered, SHORT_SEGMENT_BYTES, Wal, WalError, WalOptions,
};
use reeve_node::{PageFiles, recover_page_files, usable_checkpoints};
use reeve_platform::process::open_file_limit;
use std::io;
use std::path::{Path, PathBuf};

/// The size of the in-memory cache of applied Raft entries in a single-member cluster, in bytes.
pub(crate) const LOG_CACHE_BYTES: usize = 4 << 20;

/// The size of that cache on a member with peers. It is larger, so that it can serve followers that lag slightly.
pub(crate) const CLUSTER_LOG_CACHE_BYTES: usize = 32 << 20;

/// The address space reserved for the page file (1 TiB, or less if that is not available). The file is mapped once, and the mapping
/// never moves.
const MMAP_BYTES: u64 = 1 << 40;

/// A page file with at most this many bytes in use is verified completely at startup, which takes tens of milliseconds. In a larger
/// file, each page is verified on first use.
const FULL_VERIFY_MAX_BYTES: u64 = 64 << 20;

/// Why the storage cannot be opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StorageError {
    /// The disk I/O backend is unavailable.
    #[error(transparent)]
    Unreachable(#[from] DiskUnavailable),
    /// The WAL cannot be opened.
    #[error("write-ahead log: {0}")]
    Log(#[from] WalError),
    /// The page file cannot be opened, or its meta pages or maps are corrupt.
    #[error("page file: {0}. {advice}", advice = intact_file_advice(.0).unwrap_or(REBUILD))]
    Open(#[from] OpenError),
    /// A page is corrupt.
    #[error("{}: {damage}. {REBUILD}", path.display())]
    Damaged {
        /// The page file.
        path: PathBuf,
        /// The corruption that was found.
        damage: Corruption,
    },
    /// An I/O operation on the page file failed.
    #[error("page file: {0}")]
    Disk(#[from] DiskError),
    /// The page file cannot be mapped.
    #[error(
        "cannot map {}: {source}. The whole page file must fit into the address space: raise its limit (ulimit -v, LimitAS=)",
        path.display()
    )]
    Unmappable {
        /// The page file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Only one of the WAL and the page file exists.
    #[error("{} is missing, but {} exists; a member needs both. {REBUILD}", missing.display(), there.display())]
    Missing {
        /// The one that is missing.
        missing: PathBuf,
        /// The one that exists.
        there: PathBuf,
    },
    /// The page file belongs to another member.
    #[error(
        "{} belongs to member {found:x} of cluster {cluster:x}, not to this one: check --data-dir, --initial-advertise-peer-urls \
         and --initial-cluster-token",
        path.display()
    )]
    OtherMember {
        /// The page file.
        path: PathBuf,
        /// The cluster ID in the page file.
        cluster: u64,
        /// The member ID in the page file.
        found: u64,
    },
}

/// The advice for the operator if the error does not mean that the page file is corrupt. Restoring a backup would then lose writes
/// for no reason.
pub(super) fn intact_file_advice(error: &OpenError) -> Option<&'static str> {
    match error {
        OpenError::Unknown { .. } => {
            Some("The file was written by a newer release: run that release again")
        }
        OpenError::Disk(error) if !error.is_unreadable() => {
            Some("Fix the cause and start the member again")
        }
        _ => None,
    }
}

/// The opened storage from which a node is started.
pub(crate) struct Storage {
    pub(crate) disk: TimedDisk,
    pub(crate) log: Recovered,
    pub(crate) store: OpenedStore,
    pub(crate) page_files: Box<dyn PageFiles>,
}

/// Opens the WAL and the page file, or creates them for a new member. Blocks.
pub(crate) fn open_storage(
    config: &Config,
    directory: &DataDirectory,
    identity: Identity,
    log_cache_bytes: usize,
) -> Result<Storage, StorageError> {
    let (pages, wal_directory) = (&directory.pages(), directory.write_ahead_log());
    let namespace = directory.namespace();

    // This is checked before the WAL is opened, which would create an empty one next to the data.
    let pages_exist = namespace.handle_path(pages).exists();
    if pages_exist && !has_wal(&namespace.handle_path(wal_directory)) {
        return Err(StorageError::Missing {
            missing: wal_directory.to_path_buf(),
            there: pages.to_path_buf(),
        });
    }

    let mut disk = config.storage.io.start(&directory.locks().files())?;
    disk.set_namespace(namespace.clone());
    let mut disk = OptionalFsync::new(disk);
    if config.storage.unsafe_no_fsync {
        disk.disable_fsync();
    }
    let mut disk = TimedDisk::new(disk);

    // Entries in the checkpoint are not replayed. An unreadable page file is reported later, when it is opened.
    let applied = if pages_exist {
        newest_applied(&mut disk, pages).unwrap_or(0)
    } else {
        0
    };
    let options = WalOptions {
        segment_bytes: volume_of(wal_directory).segment_bytes(config.api.max_request_bytes),
        shortest_segment_bytes: Some(SHORT_SEGMENT_BYTES),
        recovered_from: applied,
        cache_bytes: log_cache_bytes,
        recovered_bytes: usize::try_from(recovered_bytes()).unwrap_or(usize::MAX),
        ..WalOptions::new(identity)
    };
    let mut log = Wal::open(&mut disk, wal_directory, options)?;
    // With `--unsafe-no-fsync`, buffered I/O is intended, so drop the notice that the file system lacks direct I/O.
    log.notices.retain(|notice| {
        !(config.storage.unsafe_no_fsync && matches!(notice, Notice::Buffered { .. }))
    });

    // The WAL comes first, because it records whether a received snapshot has replaced the page file.
    for notice in recover_page_files(&mut disk, &log.wal, pages)? {
        crate::info!(notice);
    }
    if !pages_exist {
        // An empty store can be rebuilt only from a WAL that still begins with the first entry.
        if log.wal.first_index() > 1 {
            return Err(StorageError::Missing {
                missing: pages.to_path_buf(),
                there: wal_directory.to_path_buf(),
            });
        }
        create_page_file(&mut disk, pages, [identity.cluster_id, identity.member_id])?;
    }

    let page_files = MappedPageFiles {
        pages: pages.clone(),
        wal: wal_directory.to_owned(),
        namespace,
    };
    let store = open_pages(&mut disk, &page_files, &log.wal, identity)?;
    if store.store.used_bytes() <= FULL_VERIFY_MAX_BYTES {
        verify_all_pages(&store.store, pages)?;
    } else {
        warm_up_in_background(&store.store, disk.wal_writes());
    }
    Ok(Storage {
        disk,
        log,
        store,
        page_files: Box::new(page_files),
    })
}

fn verify_all_pages(store: &Store, path: &Path) -> Result<(), StorageError> {
    // Otherwise the walk through the trees would read one page at a time.
    if let Some(warm_up) = store.warm_up() {
        warm_up.finish();
    }
    store.verify().map_err(|damage| StorageError::Damaged {
        path: path.to_path_buf(),
        damage,
    })?;
    Ok(())
}

fn map(path: &Path) -> io::Result<MappedSource> {
    let source = MappedSource::open(path, MMAP_BYTES)?;
    let bytes = u64::from(source.pages()) * PAGE_BYTES as u64;
    if bytes < MMAP_BYTES {
        crate::warn!("address space is limited; the page file cannot grow beyond max-bytes", "max-bytes" => bytes);
    }
    Ok(source)
}

fn sizes(pages: &Path) -> StoreOptions {
    StoreOptions {
        reserve_bytes: volume_of(pages).reserve_bytes(),
        // Evicted pages usually remain in the kernel's page cache.
        cache_bytes: page_cache_bytes(),
    }
}

/// The page file, and the new page files that are built next to it from snapshots.
#[derive(Debug)]
struct MappedPageFiles {
    pages: PathBuf,
    wal: PathBuf,
    namespace: Namespace,
}

impl PageFiles for MappedPageFiles {
    fn path(&self) -> &Path {
        &self.pages
    }

    fn sizes(&self) -> StoreOptions {
        sizes(&self.namespace.handle_path(&self.pages))
    }

    fn source(&self, path: &Path) -> io::Result<Box<dyn PageSource>> {
        Ok(Box::new(map(&self.namespace.handle_path(path))?))
    }

    fn free_bytes(&self) -> Option<u64> {
        let paths = [&self.pages, &self.wal].map(|path| self.namespace.handle_path(path));
        let free = paths.map(|path| reeve_datadir::files::free_bytes(&path));
        let free = free.into_iter().flatten().min()?;
        Some(usable_by_wal(free, open_file_limit()))
    }
}

/// The part of the free space that the WAL can certainly fill. All its segments stay open, and a member stops if it cannot open one.
fn usable_by_wal(free_bytes: u64, descriptors: u64) -> u64 {
    free_bytes.min(descriptors.saturating_mul(SHORT_SEGMENT_BYTES))
}

/// Opens the newest checkpoint that belongs to this member and from which `wal` can be replayed.
fn open_pages(
    disk: &mut impl Disk,
    files: &MappedPageFiles,
    wal: &Wal,
    identity: Identity,
) -> Result<OpenedStore, StorageError> {
    let path = files.path();
    let source = files
        .source(path)
        .map_err(|source| StorageError::Unmappable {
            path: path.to_path_buf(),
            source,
        })?;
    let options = files.sizes();

    let mut foreign_identity = None;
    let mut is_usable = usable_checkpoints(wal);
    let usable = |summary: &CheckpointSummary| {
        if summary.identity != [identity.cluster_id, identity.member_id] {
            foreign_identity = Some(summary.identity);
            return false;
        }
        is_usable(summary)
    };
    let opened = Store::open(disk, path, source, &options, usable);

    // Another member's page file is intact, so it must not be reported as corrupt.
    if let (Err(_), Some([cluster, found])) = (&opened, foreign_identity) {
        return Err(StorageError::OtherMember {
            path: path.to_path_buf(),
            cluster,
            found,
        });
    }
    Ok(opened?)
}

#[cfg(test)]
mod tests {
    use super::usable_by_wal;

    #[test]
    fn the_open_file_limit_bounds_the_space_for_retained_segments() {
        assert_eq!(usable_by_wal(1 << 40, 4096), 16 << 30);
        assert_eq!(usable_by_wal(1 << 30, 4096), 1 << 30);
        assert_eq!(usable_by_wal(1 << 40, u64::MAX), 1 << 40);
    }
}
