//! The dynamic table (RFC 7541, sections 2.3.2 and 4).

use crate::{field::Field, limits::HEADER_TABLE_BYTES};
use std::{collections::VecDeque, rc::Rc};

/// A field that can be stored in the table.
pub(crate) trait TableEntry {
    /// The entry's size as defined in RFC 7541, section 4.1.
    fn entry_bytes(&self) -> usize;
}

impl TableEntry for Rc<Field> {
    #[inline]
    fn entry_bytes(&self) -> usize {
        self.table_bytes()
    }
}

/// The fields that the peer has added, newest first.
#[derive(Debug)]
pub(crate) struct DynamicTable<E = Rc<Field>> {
    fields: VecDeque<E>,
    bytes: usize,
    capacity_bytes: usize,
    generation: u64,
}

impl<E: TableEntry> DynamicTable<E> {
    pub(crate) fn new() -> Self {
        DynamicTable {
            fields: VecDeque::new(),
            bytes: 0,
            capacity_bytes: HEADER_TABLE_BYTES,
            generation: 0,
        }
    }

    /// A counter that is incremented whenever the table changes.
    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    /// The field at `position`, 0 being the newest.
    #[inline]
    pub(crate) fn get(&self, position: usize) -> Option<&E> {
        self.fields.get(position)
    }

    /// Adds `field`. A field larger than the whole table empties it (section 4.4).
    pub(crate) fn insert(&mut self, field: E) {
        self.generation += 1;
        let size = field.entry_bytes();
        self.evict(self.capacity_bytes.saturating_sub(size));
        if size <= self.capacity_bytes {
            self.bytes += size;
            self.fields.push_front(field);
        }
        assert!(
            self.bytes <= self.capacity_bytes,
            "the table exceeds its capacity"
        );
    }

    /// Sets the capacity, which the caller has checked against the advertised size.
    pub(crate) fn set_capacity(&mut self, capacity_bytes: usize) {
        assert!(
            capacity_bytes <= HEADER_TABLE_BYTES,
            "the capacity exceeds the advertised size"
        );
        self.generation += 1;
        self.capacity_bytes = capacity_bytes;
        self.evict(capacity_bytes);
    }

    /// Evicts the oldest fields until at most `limit` bytes remain.
    fn evict(&mut self, limit: usize) {
        while self.bytes > limit {
            let Some(oldest) = self.fields.pop_back() else {
                unreachable!("the table is empty but its size is not zero");
            };
            self.bytes -= oldest.entry_bytes();
        }
    }
}
