//! Reads the tables of a flatbuffer, and checks each field as it is read.
//!
//! A read that fails returns a default and marks the whole [`Input`], so the caller checks only once, at the end.

use super::schema::IDENTIFIER;
use flatbuffers::VOffsetT;
use std::cell::Cell;

/// A table takes at least its vtable offset and one offset that points to it. Corrupt offsets can lead to the same tables
/// repeatedly, so a buffer may visit only as many as it can hold.
const MIN_BYTES_PER_TABLE: usize = 8;

/// The limit on the total size of the vectors and vtables that one buffer may visit.
const MAX_VISITED_BYTES: usize = 1 << 31;

/// What is wrong with a flatbuffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformation {
    /// An offset or a length is invalid.
    #[error("a field is misaligned or outside the buffer")]
    BadPosition,
    /// A field that the schema requires is absent.
    #[error("a required field is missing")]
    MissingField,
    /// Offsets lead to the same data so often that the buffer would expand far beyond its size.
    #[error("it refers to more data than it can hold")]
    Amplified,
}

/// The buffer that is being read.
pub(super) struct Input<'a> {
    buffer: &'a [u8],
    /// The first check that has failed.
    malformation: Cell<Option<Malformation>>,
    tables_left: Cell<usize>,
    bytes_left: Cell<usize>,
}

/// A table of an [`Input`]. An absent field reads as 0 or as empty.
#[derive(Clone, Copy)]
pub(super) struct Table<'i, 'a> {
    input: &'i Input<'a>,
    start: usize,
    /// The vtable, which holds the position of each field.
    vtable: &'a [u8],
}

type Checked<T> = Result<T, Malformation>;

#[inline]
fn spend(left: &Cell<usize>, amount: usize) -> Checked<()> {
    let rest = left.get().checked_sub(amount);
    rest.map(|rest| left.set(rest))
        .ok_or(Malformation::Amplified)
}

/// Reads a scalar, which must be aligned to its size.
#[inline]
fn number<const N: usize>(buffer: &[u8], at: usize) -> Option<[u8; N]> {
    let bytes = buffer.get(at..)?.first_chunk()?;
    at.is_multiple_of(N).then_some(*bytes)
}

/// The position that the offset at `at` points to.
#[inline]
fn follow(buffer: &[u8], at: usize) -> Option<usize> {
    at.checked_add(u32::from_le_bytes(number(buffer, at)?) as usize)
}

/// The start and the vtable of the table that the offset at `at` points to.
#[inline]
fn locate_table(buffer: &[u8], at: usize) -> Option<(usize, &[u8])> {
    let start = follow(buffer, at)?;
    let vtable_offset = i32::from_le_bytes(number(buffer, start)?).checked_neg()?;
    let first = start.checked_add_signed(vtable_offset as isize)?;
    let length = usize::from(u16::from_le_bytes(number(buffer, first)?));
    let vtable = buffer.get(first..first + length)?;
    length.is_multiple_of(2).then_some((start, vtable))
}

/// The start and the contents of the vector that the offset at `at` points to.
#[inline]
fn locate_vector(buffer: &[u8], at: usize, element_bytes: usize) -> Option<(usize, &[u8])> {
    let start = follow(buffer, at)?;
    let count = u32::from_le_bytes(number(buffer, start)?) as usize;
    let length = count.checked_mul(element_bytes)?;
    Some((start + 4, buffer.get(start + 4..)?.get(..length)?))
}

impl<'a> Input<'a> {
    /// Returns `None` if the buffer lacks the identifier of commands.
    #[inline]
    pub(super) fn new(buffer: &'a [u8]) -> Option<Self> {
        (buffer.get(4..8)? == IDENTIFIER.as_bytes()).then(|| Input {
            buffer,
            malformation: Cell::new(None),
            tables_left: Cell::new(buffer.len() / MIN_BYTES_PER_TABLE - 1),
            bytes_left: Cell::new(MAX_VISITED_BYTES),
        })
    }

    #[inline]
    pub(super) fn root(&self) -> Table<'_, 'a> {
        self.table(0)
    }

    /// Fails if any read has failed. Whatever has been read must then be discarded.
    #[inline]
    pub(super) fn check(&self) -> Checked<()> {
        self.malformation.get().map_or(Ok(()), Err)
    }

    /// Unwraps the result of a check. If the check failed, marks the input and returns `default`.
    #[inline]
    fn checked<T>(&self, value: Checked<T>, default: T) -> T {
        value.unwrap_or_else(|malformation| {
            self.malformation
                .update(|first| first.or(Some(malformation)));
            default
        })
    }

    /// Charges a vtable or a vector to the limit on visited bytes.
    #[inline]
    fn visit(&self, located: Option<(usize, &'a [u8])>) -> (usize, &'a [u8]) {
        let located = located.ok_or(Malformation::BadPosition);
        let charged =
            located.and_then(|found| spend(&self.bytes_left, found.1.len()).map(|()| found));
        self.checked(charged, (0, &[]))
    }

    /// Opens the table that the offset at `at` points to. The caller has already charged it to the limit on tables.
    #[inline]
    fn table(&self, at: usize) -> Table<'_, 'a> {
        let (start, vtable) = self.visit(locate_table(self.buffer, at));
        Table {
            input: self,
            start,
            vtable,
        }
    }
}

impl<'a> Table<'_, 'a> {
    /// `None` if the field is absent.
    #[inline]
    fn position(self, slot: VOffsetT) -> Option<usize> {
        let offset = u16::from_le_bytes(number(self.vtable, usize::from(slot))?);
        (offset != 0).then_some(self.start + usize::from(offset))
    }

    #[inline]
    fn required_position(self, slot: VOffsetT) -> Checked<usize> {
        self.position(slot).ok_or(Malformation::MissingField)
    }

    #[inline]
    fn scalar<const N: usize>(self, slot: VOffsetT) -> [u8; N] {
        let position = self.position(slot);
        let bytes = position.map_or(Some([0; N]), |at| number(self.input.buffer, at));
        (self.input).checked(bytes.ok_or(Malformation::BadPosition), [0; N])
    }

    #[inline]
    fn vector(self, slot: VOffsetT, element_bytes: usize) -> (usize, &'a [u8]) {
        let input = self.input;
        let read = |at| input.visit(locate_vector(input.buffer, at, element_bytes));
        self.position(slot).map_or((0, &[]), read)
    }

    #[inline]
    pub(super) fn byte(self, slot: VOffsetT) -> u8 {
        u8::from_le_bytes(self.scalar(slot))
    }

    #[inline]
    pub(super) fn signed(self, slot: VOffsetT) -> i64 {
        i64::from_le_bytes(self.scalar(slot))
    }

    #[inline]
    pub(super) fn unsigned(self, slot: VOffsetT) -> u64 {
        u64::from_le_bytes(self.scalar(slot))
    }

    #[inline]
    pub(super) fn bytes(self, slot: VOffsetT) -> &'a [u8] {
        self.vector(slot, 1).1
    }

    /// A byte string that the schema requires.
    #[inline]
    pub(super) fn required_bytes(self, slot: VOffsetT) -> &'a [u8] {
        self.input.checked(self.required_position(slot), 0);
        self.bytes(slot)
    }

    /// The kind of a union whose table is in the slot `body`. It is 0 if the union is empty.
    #[inline]
    pub(super) fn union_kind(self, kind: VOffsetT, body: VOffsetT) -> u8 {
        if self.position(kind).is_some() != self.position(body).is_some() {
            self.input.checked(Err(Malformation::MissingField), ());
        }
        self.byte(kind)
    }

    /// The table that a required field points to.
    #[inline]
    pub(super) fn table(self, slot: VOffsetT) -> Self {
        let input = self.input;
        let at = spend(&input.tables_left, 1).and(self.required_position(slot));
        let empty = Table {
            vtable: &[],
            ..self
        };
        input.checked(at.map(|at| input.table(at)), empty)
    }

    /// The tables of a vector.
    #[inline]
    pub(super) fn tables(self, slot: VOffsetT) -> impl ExactSizeIterator<Item = Self> {
        let input = self.input;
        let (start, offsets) = self.vector(slot, 4);
        // All tables are counted now, because the caller may allocate memory for all of them.
        let count = offsets.len() / 4;
        let count = input.checked(spend(&input.tables_left, count).map(|()| count), 0);
        (0..count).map(move |index| input.table(start + 4 * index))
    }
}
