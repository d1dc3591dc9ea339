//! Creates the page file, and opens it at its newest usable checkpoint.

use super::allocator::Allocator;
use super::bitmap::Bitmap;
use super::blocking::{perform, read};
use super::fault::{Corruption, CorruptionKind};
use super::identity::{Generation, PAGE_BYTES, PageBytes, PageNumber};
use super::meta::{CheckpointSummary, MapLocation, Meta, MetaError};
use super::source::PageSource;
use super::space::PageSpace;
use super::used_map::{MapLocations, read_directory, read_map, write_maps};
use super::workspace::Workspace;
use super::write_out::OnDisk;
use super::zone::{self, META_PAGES, directory_page, map_page};
use crate::checksum::xxh3_64;
use crate::disk::{
    Action, AlignedBuffer, Disk, DiskError, FileHandle, OpenOptions, Operation, Outcome,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thiserror::Error;

/// The sequence number (stamp) of the empty state in a new file.
const FIRST_STAMP: u64 = 1;

/// Why a page file cannot be opened.
#[derive(Debug, Error)]
pub enum OpenError {
    /// An I/O error.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// A page that the newest usable checkpoint needs is corrupt.
    #[error("{}: {damage}", path.display())]
    Damage {
        /// The page file.
        path: PathBuf,
        /// The corrupt page.
        damage: Corruption,
    },
    /// Neither meta page can be read.
    #[error("{}: no checkpoint can be read: meta page 0: {first}; meta page 1: {second}", path.display())]
    NoCheckpoint {
        /// The page file.
        path: PathBuf,
        /// The error for meta page 0, at offset 0.
        first: MetaError,
        /// The error for meta page 1, at offset [`PAGE_BYTES`].
        second: MetaError,
    },
    /// The file has a format that this release does not support.
    #[error("{}: meta page {slot}: {error}", path.display())]
    Unknown {
        /// The page file.
        path: PathBuf,
        /// The meta page that declares the format.
        slot: u32,
        /// The unsupported property.
        error: MetaError,
    },
    /// The WAL does not continue from the newest checkpoint in the file.
    #[error("{}: the WAL does not continue from the newest checkpoint, {} at index {}. Check that the WAL directory belongs to this data directory, and is not an older copy", path.display(), newest.generation, newest.applied_index)]
    NotContinued {
        /// The page file.
        path: PathBuf,
        /// The newest checkpoint in the file.
        newest: CheckpointSummary,
    },
}

/// An opened page file.
#[derive(Debug)]
pub(crate) struct OpenedFile {
    pub(crate) workspace: Workspace,
    pub(crate) meta: Meta,
    pub(crate) file: FileHandle,
    /// The error for the other meta page, if it is unusable.
    pub(crate) passed_over: Option<MetaError>,
}

/// Creates an empty page file atomically.
///
/// # Errors
/// If an I/O error occurs or the file already exists.
pub fn create_page_file(
    disk: &mut impl Disk,
    path: &Path,
    identity: [u64; 2],
) -> Result<(), OpenError> {
    match open_file(disk, path, OpenOptions::default()) {
        Err(DiskError::NotFound { .. }) => {}
        Err(error) => return Err(error.into()),
        Ok((file, _)) => {
            perform(disk, Operation::Close { file })?;
            let (action, path) = (Action::Open, path.to_path_buf());
            return Err(DiskError::AlreadyExists { action, path }.into());
        }
    }
    let mut name = path.as_os_str().to_owned();
    name.push(".new");
    let temp_path = PathBuf::from(name);
    let options = OpenOptions::read_write().create();
    let file = open_file(disk, &temp_path, options)?.0;
    perform(disk, Operation::Truncate { file, length: 0 })?;
    let empty = EmptyFile::new(identity);
    // Allocate the whole range to avoid holes. Some copies of the used-page map are not written now, but later checkpoints write
    // them.
    let (offset, length) = (0, empty.bytes());
    perform(
        disk,
        Operation::Allocate {
            file,
            offset,
            length,
        },
    )?;
    for (number, page) in &empty.pages {
        let buffer = AlignedBuffer::copy_of(&page[..]);
        perform(
            disk,
            Operation::Write {
                file,
                offset: number.offset(),
                buffer,
            },
        )?;
    }
    perform(disk, Operation::Sync { file })?;
    perform(disk, Operation::Close { file })?;
    perform(
        disk,
        Operation::Rename {
            from: temp_path,
            to: path.to_path_buf(),
        },
    )?;
    if let Some(directory) = path.parent() {
        perform(
            disk,
            Operation::SyncDirectory {
                path: directory.to_path_buf(),
            },
        )?;
    }
    Ok(())
}

/// The highest applied index of any checkpoint in a page file. Reads only the meta pages.
///
/// # Errors
/// If the file cannot be read or has an unsupported format.
pub fn newest_applied(disk: &mut impl Disk, path: &Path) -> Result<u64, OpenError> {
    let (file, length) = open_file(disk, path, OpenOptions::default())?;
    let mut opener = FileOpener {
        disk,
        path,
        file,
        length,
    };
    let metas = opener.metas();
    perform(disk, Operation::Close { file })?;
    let applied = |meta: Result<Meta, MetaError>| meta.map_or(0, |meta| meta.summary.applied_index);
    Ok(metas?.map(applied).into_iter().max().unwrap_or(0))
}

/// The contents of an empty page file.
#[derive(Debug)]
pub(crate) struct EmptyFile {
    /// The map pages, then the two meta pages.
    pages: Vec<(PageNumber, Box<PageBytes>)>,
    metas: [Meta; 2],
    image: Bitmap,
    locations: MapLocations,
}

impl EmptyFile {
    /// Builds the file for this cluster ID and member ID.
    pub(crate) fn new(identity: [u64; 2]) -> EmptyFile {
        let mut image = Bitmap::default();
        for page in 0..zone::fixed_pages(0) {
            image.insert(page);
        }
        let (empty_image, no_locations) = (Bitmap::default(), MapLocations::default());
        let (mut pages, locations) = write_maps(
            &image,
            Generation(1),
            (&empty_image, &no_locations, &no_locations),
        );
        let metas = [0, 1].map(|slot| {
            let summary = CheckpointSummary {
                generation: Generation(1 + slot),
                identity,
                ..CheckpointSummary::default()
            };
            Meta {
                summary,
                stamp: FIRST_STAMP,
                pages: u64::from(zone::fixed_pages(0)),
                directories: locations.directories.clone(),
                ..Meta::default()
            }
        });
        for (slot, meta) in (0..META_PAGES).zip(&metas) {
            let mut page = Box::new([0; PAGE_BYTES]);
            meta.encode(slot, &mut page);
            pages.push((PageNumber(slot), page));
        }
        EmptyFile {
            pages,
            metas,
            image,
            locations,
        }
    }

    /// Length of the file.
    pub(crate) fn bytes(&self) -> u64 {
        u64::from(zone::fixed_pages(0)) * PAGE_BYTES as u64
    }

    /// The offset and bytes of the `number`th page to write, or `None` after the last one.
    pub(crate) fn page(&self, number: usize) -> Option<(u64, &[u8])> {
        let (page, bytes) = self.pages.get(number)?;
        Some((page.offset(), &bytes[..]))
    }

    /// Returns the file's writer and initial checkpoint. Call it after the pages are written. `source` must read the same file.
    pub(crate) fn into_workspace(
        self,
        source: Box<dyn PageSource>,
        reserve_pages: u64,
    ) -> (Workspace, Meta) {
        let [first, second] = self.metas;
        let allocated = zone::fixed_pages(0);
        let allocator = Allocator::open(source.pages(), allocated, self.image.clone(), self.image);
        let pages = source.pages();
        let space = Arc::new(PageSpace::new(Some(source), pages, second.stamp));
        let mut workspace = Workspace::new(space, allocator, reserve_pages);
        workspace.on_disk = OnDisk {
            current: second.summary,
            previous: Some(first.summary),
            current_locations: self.locations.clone(),
            previous_locations: self.locations,
            slot: 1,
            last_generation: second.summary.generation,
            ..OnDisk::default()
        };
        (workspace, second)
    }
}

fn open_file(
    disk: &mut impl Disk,
    path: &Path,
    options: OpenOptions,
) -> Result<(FileHandle, u64), DiskError> {
    let (outcome, _) = perform(
        disk,
        Operation::Open {
            path: path.to_path_buf(),
            options,
        },
    )?;
    let Outcome::Opened { file, length, .. } = outcome else {
        unreachable!("Open must return a file handle")
    };
    Ok((file, length))
}

/// A page file being opened.
struct FileOpener<'a, D> {
    disk: &'a mut D,
    path: &'a Path,
    file: FileHandle,
    length: u64,
}

impl<D: Disk> FileOpener<'_, D> {
    fn corrupt(&self, page: PageNumber, kind: CorruptionKind) -> OpenError {
        OpenError::Damage {
            path: self.path.to_path_buf(),
            damage: Corruption::new(page, kind),
        }
    }

    fn page(&mut self, page: PageNumber) -> Result<Box<PageBytes>, OpenError> {
        let buffer = read(self.disk, self.file, page.offset(), PAGE_BYTES)?;
        match buffer.first_chunk::<PAGE_BYTES>() {
            Some(bytes) => Ok(Box::new(*bytes)),
            None => Err(self.corrupt(
                page,
                CorruptionKind::BeyondEnd {
                    length: self.length,
                },
            )),
        }
    }

    /// Reads a map or directory page and verifies its checksum against `location`.
    fn read_map_page(
        &mut self,
        number: PageNumber,
        location: &MapLocation,
    ) -> Result<Box<PageBytes>, OpenError> {
        let page = self.page(number)?;
        let found = xxh3_64(&page[..]);
        if found != location.checksum {
            let (expected, generation) = (location.checksum, location.generation);
            return Err(self.corrupt(
                number,
                CorruptionKind::Checksum {
                    expected,
                    found,
                    generation,
                },
            ));
        }
        Ok(page)
    }

    /// Reads a checkpoint's used-page bitmap and the locations of its maps.
    fn image(&mut self, meta: &Meta) -> Result<(Bitmap, MapLocations), OpenError> {
        let mut image = Bitmap::default();
        let mut locations = MapLocations {
            zones: Vec::new(),
            directories: meta.directories.clone(),
        };
        for (directory, location) in meta.directories.iter().enumerate() {
            let Some(location) = location else { continue };
            let number = directory_page(directory as u32, location.copy);
            let page = self.read_map_page(number, location)?;
            let zones = read_directory(&page, number, directory as u32)
                .map_err(|what| self.corrupt(number, CorruptionKind::Malformed(what)))?;
            locations.zones.extend(zones);
        }
        while locations
            .zones
            .pop_if(|location| location.is_none())
            .is_some()
        {}
        if locations.zones.len() > zone::ZONES {
            let what = "more zones than there are page numbers";
            return Err(self.corrupt(directory_page(0, 0), CorruptionKind::Malformed(what)));
        }
        for (zone, location) in locations.zones.iter().enumerate() {
            let Some(location) = location else { continue };
            let number = map_page(zone as u32, location.copy);
            let page = self.read_map_page(number, location)?;
            read_map(&page, number, zone as u32, &mut image)
                .map_err(|what| self.corrupt(number, CorruptionKind::Malformed(what)))?;
        }
        Ok((image, locations))
    }

    /// Allocates the file's holes, which a sparse copy of the file may have left. Returns the number of pages that have file space.
    /// If the disk is full, only the pages up to `last` count as allocated, and the store must request the rest as if it were
    /// growing the file.
    fn fill_holes(&mut self, last: u32) -> Result<u32, OpenError> {
        let (file, offset, length) = (self.file, 0, self.length);
        let reserved = perform(
            self.disk,
            Operation::Allocate {
                file,
                offset,
                length,
            },
        );
        match reserved {
            Ok(_) => Ok((length / PAGE_BYTES as u64).min(u64::from(u32::MAX)) as u32),
            Err(error) if error.is_no_space() => Ok(last + 1),
            Err(error) => Err(error.into()),
        }
    }

    /// Copies the chosen checkpoint over the other, unusable meta page, and gives the copy the newest `generation`.
    ///
    /// This leaves the chosen meta page untouched, which matters because it may be the only durable one. It also destroys the other
    /// checkpoint, which is necessary because that checkpoint's pages are now free. Otherwise it could look usable again later,
    /// once the WAL is longer or an unreadable page becomes readable.
    fn overwrite_other_meta(
        &mut self,
        meta: &mut Meta,
        slot: u32,
        generation: Generation,
    ) -> Result<(), OpenError> {
        meta.summary.generation = generation;
        let mut page = [0; PAGE_BYTES];
        meta.encode(slot, &mut page);
        self.write_meta(slot, &page)
    }

    /// Makes the chosen checkpoint durable by rewriting its meta page.
    ///
    /// The process that wrote the page may have been killed before its fsync, or the fsync may have failed, in which case another
    /// fsync would succeed without writing the page. Without the rewrite, a later power loss could bring back a checkpoint whose
    /// pages have been reused.
    ///
    /// A power loss during the rewrite may leave the page unreadable, so the WAL must also be replayable from the other checkpoint.
    fn make_meta_durable(&mut self, slot: u32) -> Result<(), OpenError> {
        let page = self.page(PageNumber(slot))?;
        self.write_meta(slot, &page)
    }

    fn write_meta(&mut self, slot: u32, page: &PageBytes) -> Result<(), OpenError> {
        let (file, offset) = (self.file, PageNumber(slot).offset());
        let buffer = AlignedBuffer::copy_of(page);
        perform(
            self.disk,
            Operation::WriteDurable {
                file,
                offset,
                buffer,
            },
        )?;
        Ok(())
    }

    /// Reads and decodes both meta pages.
    fn metas(&mut self) -> Result<[Result<Meta, MetaError>; 2], OpenError> {
        let mut metas = [Err(MetaError::NotMeta), Err(MetaError::NotMeta)];
        for slot in 0..META_PAGES {
            let meta = match self.page(PageNumber(slot)) {
                Ok(page) => Meta::decode(slot, &page),
                // A power loss during a write can leave the page unreadable.
                Err(OpenError::Disk(error)) if error.is_unreadable() => {
                    Err(MetaError::Unreadable(error.to_string()))
                }
                Err(error) => return Err(error),
            };
            if let Err(error @ (MetaError::Unknown { .. } | MetaError::PageBytes(_))) = meta {
                return Err(OpenError::Unknown {
                    path: self.path.to_path_buf(),
                    slot,
                    error,
                });
            }
            metas[slot as usize] = meta;
        }
        Ok(metas)
    }

    /// Chooses the checkpoint to resume from. Returns its slot, its meta page and the other meta page.
    fn choose(
        &mut self,
        usable: &mut dyn FnMut(&CheckpointSummary) -> bool,
    ) -> Result<(u32, Meta, Result<Meta, MetaError>), OpenError> {
        let path = self.path.to_path_buf();
        let [first, second] = self.metas()?;
        let generation =
            |meta: &Result<Meta, MetaError>| meta.as_ref().map_or(0, |m| m.summary.generation.0);
        let newer = u32::from(generation(&second) > generation(&first));
        let (newest, older) = if newer == 0 {
            (first, second)
        } else {
            (second, first)
        };
        match (newest, older) {
            (Ok(newest), older) if usable(&newest.summary) => Ok((newer, newest, older)),
            (newest, Ok(older)) if usable(&older.summary) => Ok((1 - newer, older, newest)),
            (Ok(newest), _) => Err(OpenError::NotContinued {
                path,
                newest: newest.summary,
            }),
            (Err(first), Err(second)) => Err(OpenError::NoCheckpoint {
                path,
                first,
                second,
            }),
            (Err(_), Ok(older)) => Err(OpenError::NotContinued {
                path,
                newest: older.summary,
            }),
        }
    }
}

/// Opens the page file at `path` at the newest checkpoint for which `usable` returns true. `source` must read the same file.
pub(crate) fn open_page_file(
    disk: &mut impl Disk,
    path: &Path,
    source: Box<dyn PageSource>,
    reserve_pages: u64,
    usable: &mut dyn FnMut(&CheckpointSummary) -> bool,
) -> Result<OpenedFile, OpenError> {
    let (file, length) = open_file(disk, path, OpenOptions::read_write())?;
    let mut opener = FileOpener {
        disk,
        path,
        file,
        length,
    };
    let (mut slot, mut meta, other) = opener.choose(usable)?;
    let (image, locations) = opener.image(&meta)?;
    let last = image.last().unwrap_or(0);
    if (u64::from(last) + 1) * PAGE_BYTES as u64 > length {
        return Err(opener.corrupt(PageNumber(last), CorruptionKind::BeyondEnd { length }));
    }
    let mut last_generation = other
        .as_ref()
        .map_or(meta.summary.generation, |other| other.summary.generation)
        .max(meta.summary.generation);
    // Keep the older checkpoint's pages if it is still usable.
    let generation = meta.summary.generation;
    let older = other
        .as_ref()
        .ok()
        .filter(|other| other.summary.generation < generation && usable(&other.summary));
    let older_image = older.and_then(|older| Some((older.summary, opener.image(older).ok()?)));
    if older_image.is_some() {
        opener.make_meta_durable(slot)?;
    } else {
        slot = 1 - slot;
        last_generation = Generation(last_generation.0 + 1);
        opener.overwrite_other_meta(&mut meta, slot, last_generation)?;
    }
    let mut on_disk = OnDisk {
        current: meta.summary,
        current_locations: locations,
        slot,
        last_generation,
        ..OnDisk::default()
    };
    let mut previous_image = Bitmap::default();
    if let Some((summary, (image, locations))) = older_image {
        on_disk.previous = Some(summary);
        on_disk.previous_locations = locations;
        previous_image = image;
    }
    let last = last.max(previous_image.last().unwrap_or(0));
    let allocated = opener.fill_holes(last)?;
    let allocator = Allocator::open(source.pages(), allocated, image, previous_image);
    let pages = source.pages();
    let space = Arc::new(PageSpace::new(Some(source), pages, meta.stamp));
    let mut workspace = Workspace::new(space, allocator, reserve_pages);
    workspace.on_disk = on_disk;
    Ok(OpenedFile {
        workspace,
        meta,
        file,
        passed_over: other.err(),
    })
}
