//! The on-disk format of the used-page map. See [`zone`](super::zone) for its position in the file.
//!
//! ```text
//! map page of a zone            directory
//!   0  header, kind USED_MAP      0  header, kind DIRECTORY
//!  24  u32  zone                 24  u32  number of the directory
//!  32  one bit per page          32  locations of its zones' maps
//! ```

use super::bitmap::Bitmap;
use super::header::{self, HEADER_BYTES};
use super::identity::{Generation, PAGE_BYTES, PageBytes, PageNumber};
use super::meta::{MapLocation, decode_location, encode_location};
use super::zone::{
    COPIES, DIRECTORY_ZONES, LOCATION_BYTES, ZONE_PAGES, directory_page, map_page, zone_of,
};
use crate::checksum::xxh3_64;

/// Bitmap words per zone.
const ZONE_WORDS: usize = ZONE_PAGES as usize / 64;

/// The locations of one checkpoint's maps and directories.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct MapLocations {
    pub(crate) zones: Vec<Option<MapLocation>>,
    pub(crate) directories: Vec<Option<MapLocation>>,
}

/// A map or directory page to write, with its page number.
pub(crate) type UsedMapPage = (PageNumber, Box<PageBytes>);

/// Each map or directory page has three copies. Chooses one that the last two checkpoints do not use.
fn free_copy(current: Option<&Option<MapLocation>>, previous: Option<&Option<MapLocation>>) -> u8 {
    let taken = |copy: u8| {
        let uses_copy = |known: Option<&Option<MapLocation>>| {
            known
                .and_then(Option::as_ref)
                .is_some_and(|known| known.copy == copy)
        };
        uses_copy(current) || uses_copy(previous)
    };
    let Some(copy) = (0..COPIES).find(|copy| !taken(*copy)) else {
        unreachable!("one of the three copies must be free")
    };
    copy
}

fn new_page(number: PageNumber, kind: u8, generation: Generation, index: u32) -> Box<PageBytes> {
    let mut page = Box::new([0; PAGE_BYTES]);
    header::set_number_raw(&mut *page, number.0);
    header::set_kind(&mut *page, kind);
    header::set_generation_raw(&mut *page, generation.0);
    header::set_run_length(&mut *page, index);
    page
}

/// Builds the map for checkpoint `generation` from the used-page bitmap `image`. The tuple holds the last checkpoint's bitmap and
/// the locations of the last two. Returns the pages that changed since the last checkpoint, and the new locations.
pub(crate) fn write_maps(
    image: &Bitmap,
    generation: Generation,
    (last_image, current, previous): (&Bitmap, &MapLocations, &MapLocations),
) -> (Vec<UsedMapPage>, MapLocations) {
    let zones = image.last().map_or(0, |last| zone_of(last) + 1);
    let mut pages = Vec::new();
    let mut locations = MapLocations::default();
    for zone in 0..zones {
        let known = current.zones.get(zone as usize);
        if let Some(Some(known)) = known.filter(|_| same_zone(image, last_image, zone)) {
            locations.zones.push(Some(*known));
            continue;
        }
        let copy = free_copy(known, previous.zones.get(zone as usize));
        let number = map_page(zone, copy);
        let mut page = new_page(number, header::KIND_USED_MAP, generation, zone);
        let words = page[HEADER_BYTES..].as_chunks_mut::<8>().0;
        for (index, word) in words.iter_mut().enumerate() {
            *word = image.word(zone as usize * ZONE_WORDS + index).to_le_bytes();
        }
        locations.zones.push(Some(MapLocation {
            copy,
            checksum: xxh3_64(&page[..]),
            generation,
        }));
        pages.push((number, page));
    }
    write_directories(&mut pages, &mut locations, generation, current, previous);
    (pages, locations)
}

fn same_zone(image: &Bitmap, last_image: &Bitmap, zone: u32) -> bool {
    let first = zone as usize * ZONE_WORDS;
    (first..first + ZONE_WORDS).all(|index| image.word(index) == last_image.word(index))
}

fn write_directories(
    pages: &mut Vec<UsedMapPage>,
    locations: &mut MapLocations,
    generation: Generation,
    current: &MapLocations,
    previous: &MapLocations,
) {
    let zones = DIRECTORY_ZONES as usize;
    for (directory, maps) in locations.zones.chunks(zones).enumerate() {
        let known = current.directories.get(directory);
        let old_end = current.zones.len().min((directory + 1) * zones);
        let old = current.zones.get(directory * zones..old_end);
        if let Some(Some(known)) = known.filter(|_| old == Some(maps)) {
            locations.directories.push(Some(*known));
            continue;
        }
        let copy = free_copy(known, previous.directories.get(directory));
        let number = directory_page(directory as u32, copy);
        let mut page = new_page(number, header::KIND_DIRECTORY, generation, directory as u32);
        let slots = page[HEADER_BYTES..].as_chunks_mut::<LOCATION_BYTES>().0;
        for (slot, map) in slots.iter_mut().zip(maps) {
            *slot = encode_location(map.as_ref());
        }
        locations.directories.push(Some(MapLocation {
            copy,
            checksum: xxh3_64(&page[..]),
            generation,
        }));
        pages.push((number, page));
    }
}

/// Validates the header of a map or directory page read from the file.
fn check(page: &PageBytes, number: PageNumber, kind: u8, index: u32) -> Result<(), &'static str> {
    let fits = header::number(page) == number
        && header::kind(page) == kind
        && header::run_length(page) == index;
    if fits {
        Ok(())
    } else {
        Err("page does not match its reference")
    }
}

/// Decodes the map locations in a directory page.
pub(crate) fn read_directory(
    page: &PageBytes,
    number: PageNumber,
    directory: u32,
) -> Result<Vec<Option<MapLocation>>, &'static str> {
    check(page, number, header::KIND_DIRECTORY, directory)?;
    let slots = page[HEADER_BYTES..].as_chunks::<LOCATION_BYTES>().0;
    let mut locations = Vec::with_capacity(slots.len());
    for slot in slots {
        locations.push(decode_location(slot).ok_or("invalid map location")?);
    }
    Ok(locations)
}

/// Adds the used pages of `zone` to `image`.
pub(crate) fn read_map(
    page: &PageBytes,
    number: PageNumber,
    zone: u32,
    image: &mut Bitmap,
) -> Result<(), &'static str> {
    check(page, number, header::KIND_USED_MAP, zone)?;
    for (index, word) in page[HEADER_BYTES..].as_chunks::<8>().0.iter().enumerate() {
        image.set_word(
            zone as usize * ZONE_WORDS + index,
            u64::from_le_bytes(*word),
        );
    }
    Ok(())
}
