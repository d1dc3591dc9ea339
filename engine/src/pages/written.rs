//! Checksums of recently written pages, for references that do not hold them yet.
//!
//! A job that writes dirty pages (a *write-out*) stores a child's checksum only in the on-disk copy of the parent. Afterwards the
//! child is clean, but an in-memory copy of the parent that was made in the meantime still lacks the child's checksum. The checksum
//! is looked up here until the next checkpoint stores it in that copy.

use super::identity::{Generation, PageNumber};
use std::collections::{HashMap, VecDeque};

/// Checksums and generations from one write-out, keyed by first page. It is never iterated, so hash order does not matter.
pub(crate) type WrittenPages = HashMap<PageNumber, (u64, Generation)>;

/// The maps of recent write-outs, newest last.
#[derive(Debug, Default)]
pub(crate) struct WrittenMaps {
    maps: VecDeque<(u64, std::sync::Arc<WrittenPages>)>,
}

impl WrittenMaps {
    /// The checksum and generation of `page`, if it was written recently.
    pub(crate) fn find(&self, page: PageNumber) -> Option<(u64, Generation)> {
        self.maps
            .iter()
            .rev()
            .find_map(|(_, map)| map.get(&page).copied())
    }

    /// Adds the map of write-out `index`, and drops each older map unless `wanted` says that a published state may need it. A
    /// partial write-out has the same index as the next full one.
    ///
    /// The map of a full write-out (`covers_all_dirty`) holds every checksum that the in-memory pages lack. The map of a partial
    /// write-out does not, so no older map is dropped in that case.
    pub(crate) fn add(
        &mut self,
        index: u64,
        map: WrittenPages,
        covers_all_dirty: bool,
        wanted: impl Fn(u64) -> bool,
    ) {
        assert!(
            self.maps.back().is_none_or(|(last, _)| *last <= index),
            "write-out indexes must not decrease"
        );
        if covers_all_dirty {
            self.maps.retain(|(index, _)| wanted(*index));
        }
        if let Some((last, known)) = self.maps.back_mut()
            && *last == index
            && let Some(known) = std::sync::Arc::get_mut(known)
        {
            known.extend(map);
            return;
        }
        self.maps.push_back((index, std::sync::Arc::new(map)));
    }

    /// The current maps, newest first, for a checkpoint job.
    pub(crate) fn snapshot(&self) -> Vec<std::sync::Arc<WrittenPages>> {
        self.maps
            .iter()
            .rev()
            .map(|(_, map)| std::sync::Arc::clone(map))
            .collect()
    }
}
