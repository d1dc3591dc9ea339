//! Zones and fixed pages: the static layout of the page file.
//!
//! The file is divided into zones of [`ZONE_PAGES`] pages. Each zone starts with three copies of its used-page map. Every
//! [`DIRECTORY_ZONES`]th zone also has three copies of a directory, which refers to the maps of that many zones. The first zone has
//! the two meta pages before its maps:
//!
//! ```text
//! zone 0                 meta 0, meta 1, map a, map b, map c, directory a, directory b, directory c, ..
//! zone n * 510           map a, map b, map c, directory a, directory b, directory c, ..
//! any other zone         map a, map b, map c, ..
//! ```
//!
//! Three copies suffice: the meta pages refer to at most two, and the next checkpoint writes the third. Writing the map therefore
//! needs no allocation, which would itself change the map.

use super::header::HEADER_BYTES;
use super::identity::{PAGE_BYTES, PageNumber};

/// Pages per zone: the number of bits in a page after its header (510 MiB of 8 KiB pages).
pub(crate) const ZONE_PAGES: u32 = ((PAGE_BYTES - HEADER_BYTES) * 8) as u32;

/// Number of whole zones that page numbers can address.
pub(crate) const ZONES: usize = (u32::MAX / ZONE_PAGES) as usize;

/// Size of an encoded location of a map (in a directory) or of a directory (in a meta page).
pub(crate) const LOCATION_BYTES: usize = 16;

/// Zones per directory.
pub(crate) const DIRECTORY_ZONES: u32 = ((PAGE_BYTES - HEADER_BYTES) / LOCATION_BYTES) as u32;

/// Copies of each map and directory page.
pub(crate) const COPIES: u8 = 3;

/// Number of meta pages.
pub(crate) const META_PAGES: u32 = 2;

/// First page of `zone`.
fn zone_start(zone: u32) -> u32 {
    zone * ZONE_PAGES
}

fn maps_start(zone: u32) -> u32 {
    zone_start(zone) + if zone == 0 { META_PAGES } else { 0 }
}

/// The zone of `page`.
pub(crate) fn zone_of(page: u32) -> u32 {
    page / ZONE_PAGES
}

/// The page that holds the given copy of a zone's map.
pub(crate) fn map_page(zone: u32, copy: u8) -> PageNumber {
    assert!(copy < COPIES);
    PageNumber(maps_start(zone) + u32::from(copy))
}

/// The page that holds the given copy of a directory.
pub(crate) fn directory_page(directory: u32, copy: u8) -> PageNumber {
    assert!(copy < COPIES);
    PageNumber(maps_start(directory * DIRECTORY_ZONES) + u32::from(COPIES + copy))
}

/// Number of fixed pages at the start of `zone`.
pub(crate) fn fixed_pages(zone: u32) -> u32 {
    let copies = u32::from(COPIES);
    let directory = if zone.is_multiple_of(DIRECTORY_ZONES) {
        copies
    } else {
        0
    };
    maps_start(zone) - zone_start(zone) + copies + directory
}

/// Number of fixed pages in `from..to`.
pub(crate) fn fixed_between(from: u32, to: u32) -> u32 {
    if from >= to {
        return 0;
    }
    let in_zone = |zone| {
        let start = zone_start(zone);
        let end = (start + fixed_pages(zone)).min(to);
        end.saturating_sub(start.max(from))
    };
    (zone_of(from)..=zone_of(to - 1)).map(in_zone).sum()
}

/// Whether `page` is a fixed page.
pub(crate) fn is_fixed(page: u32) -> bool {
    page - zone_start(zone_of(page)) < fixed_pages(zone_of(page))
}

const _: () = assert!(
    ZONE_PAGES.is_multiple_of(64),
    "a zone's fixed pages must be in one word of the map"
);
