//! Copies of leaves, made by readers for the writer.
//!
//! To copy the leaf that a put changes is the largest part of the writer's work, and there is one writer however many cores there
//! are. So whoever knows that a put is coming may make the copy, while the put is being flushed. The writer takes it if the page
//! is still the same, and makes its own otherwise. Nobody waits for anybody.

use super::check::compare;
use super::fault::PageFault;
use super::header;
use super::identity::{Generation, PAGE_BYTES, PageBytes, PageNumber, Reference};
use super::image::{Image, ImagePool};
use super::space::Pages;
use crate::sync::Mutex;
use std::sync::OnceLock;
use xxhash_rust::xxh3::xxh3_64;

/// Copies that can wait at once (16 MiB): more than there are puts in a flush. A page has one place, by its number.
const PLACES: usize = 2048;

/// What tells the bytes of a page from all others that its number stands for, before and after.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Original {
    /// An image, which never changes once it is published.
    Image { page: PageNumber, born: u64 },
    /// A page of the file. The copy was compared with this checksum.
    File {
        page: PageNumber,
        checksum: u64,
        generation: Generation,
    },
}

impl Original {
    pub(super) fn in_file(known: &PageFault) -> Self {
        Original::File {
            page: known.page,
            checksum: known.checksum,
            generation: known.generation,
        }
    }
}

#[derive(Debug, Default)]
struct Place {
    /// Of what `image` is a copy; nothing if it is only memory for the next one.
    original: Option<Original>,
    image: Option<Image>,
}

/// See the module. It takes no memory until the first copy is made.
#[derive(Debug, Default)]
pub(super) struct CopiesAhead {
    places: OnceLock<Box<[Mutex<Place>]>>,
}

impl CopiesAhead {
    /// The copy of `original`, if there is one. An image of `pool` takes its place.
    #[inline]
    pub(super) fn take(&self, original: Original, pool: &mut ImagePool) -> Option<Image> {
        let (Original::Image { page, .. } | Original::File { page, .. }) = original;
        let place = &self.places.get()?[page.0 as usize % PLACES];
        let mut place = place.try_lock().ok()?;
        place.original.take_if(|it| *it == original)?;
        std::mem::replace(&mut place.image, pool.take())
    }

    /// Whether any copy was ever made.
    pub(super) fn is_used(&self) -> bool {
        self.places.get().is_some()
    }
}

impl Pages<'_> {
    fn is_mapped(&self, page: PageNumber, bytes: &PageBytes) -> bool {
        let mapped = self
            .space
            .source
            .as_ref()
            .map(|source| source.base().addr().get());
        mapped.is_some_and(|base| bytes.as_ptr().addr() == base + page.0 as usize * PAGE_BYTES)
    }

    /// Leaves a copy of `bytes`, which is the page that `reference` names, for the writer.
    pub(crate) fn copy_ahead(&self, reference: &Reference, bytes: &PageBytes) {
        let page = reference.page;
        // Not by looking it up again: a write-out may have taken the image away since.
        let known = self
            .is_mapped(page, bytes)
            .then(|| self.describe(reference, 1));
        let original = match &known {
            Some(known) => Original::in_file(known),
            None => Original::Image {
                page,
                born: header::born(bytes),
            },
        };
        let empty = || (0..PLACES).map(|_| Mutex::default()).collect();
        let places = self.space.copies.places.get_or_init(empty);
        let Ok(mut place) = places[page.0 as usize % PLACES].try_lock() else {
            return;
        };
        if place.original == Some(original) {
            return;
        }
        let copy = match &mut place.image {
            Some(image) => {
                image.page_mut().copy_from_slice(bytes);
                image.page()
            }
            none => none.insert(Image::copy_of(bytes)).page(),
        };
        // As the writer would: a wrong byte must never get a right checksum. What is wrong, it finds out by itself.
        let is_right = known.is_none_or(|known| compare(&known, xxh3_64(copy), copy).is_ok());
        place.original = is_right.then_some(original);
    }
}
