//! A bounds-checked reader for FlatBuffers tables.
//!
//! The reader in the `flatbuffers` crate needs a verification pass over the buffer and `unsafe` accessors. The peer protocol's
//! tables are not nested and each field is read once, so checking every access is as fast and needs no `unsafe`.
//!
//! The layout is described under "FlatBuffer internals" in the FlatBuffers documentation. A buffer starts with the offset of the
//! root table and an identifier. A table starts with the distance back to its vtable. The vtable holds its own length, the table's
//! length and the offset of each field.

/// Why a table is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// The buffer is not a table of the expected type.
    #[error("unexpected table type")]
    Identifier,
    /// An offset or length is out of bounds.
    #[error("table offset out of bounds")]
    Bounds,
    /// A field is inconsistent with another field or with the frame.
    #[error("invalid field {0}")]
    Field(&'static str),
    /// The sender, a later release, has set must-understand bits that this release does not know.
    #[error("written by a newer release: must-understand bits {0:#x}")]
    MustUnderstand(u64),
}

/// A field's index in the schema.
pub(crate) type Slot = u16;

/// The byte offset of a field's vtable entry, as the library's builder expects it.
pub(crate) const fn entry(slot: Slot) -> u16 {
    4 + 2 * slot
}

/// The first field of every table.
pub(crate) const MUST_UNDERSTAND: Slot = 0;

/// A table within its buffer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Table<'a> {
    buffer: &'a [u8],
    position: usize,
    length: usize,
    /// The entries of the vtable.
    entries: &'a [u8],
}

fn array<const N: usize>(buffer: &[u8], at: usize) -> Result<[u8; N], Malformed> {
    let rest = buffer.get(at..).ok_or(Malformed::Bounds)?;
    rest.first_chunk::<N>().copied().ok_or(Malformed::Bounds)
}

fn u16_at(buffer: &[u8], at: usize) -> Result<usize, Malformed> {
    array(buffer, at).map(|bytes| usize::from(u16::from_le_bytes(bytes)))
}

fn u32_at(buffer: &[u8], at: usize) -> Result<usize, Malformed> {
    let number = array(buffer, at).map(u32::from_le_bytes)?;
    usize::try_from(number).map_err(|_| Malformed::Bounds)
}

impl<'a> Table<'a> {
    /// Reads the root table. Fails if any must-understand bit is set, because none is assigned yet.
    pub(crate) fn root(buffer: &'a [u8], identifier: &str) -> Result<Self, Malformed> {
        let position = u32_at(buffer, 0)?;
        if array::<4>(buffer, 4)? != *identifier.as_bytes() {
            return Err(Malformed::Identifier);
        }
        let vtable_offset = i64::from(i32::from_le_bytes(array(buffer, position)?));
        let vtable = i64::try_from(position).map_err(|_| Malformed::Bounds)? - vtable_offset;
        let vtable = usize::try_from(vtable).map_err(|_| Malformed::Bounds)?;
        let vtable_length = u16_at(buffer, vtable)?;
        let length = u16_at(buffer, vtable + 2)?;
        let entries = buffer.get(vtable + 4..vtable + vtable_length);
        let table = Table {
            buffer,
            position,
            length,
            entries: entries.ok_or(Malformed::Bounds)?,
        };
        match table.u64(MUST_UNDERSTAND)? {
            0 => Ok(table),
            bits => Err(Malformed::MustUnderstand(bits)),
        }
    }

    /// The position of a field of `size` bytes; `None` if it is absent.
    fn field(&self, slot: Slot, size: usize) -> Result<Option<usize>, Malformed> {
        let at = 2 * usize::from(slot);
        if at >= self.entries.len() {
            return Ok(None);
        }
        match u16_at(self.entries, at)? {
            0 => Ok(None),
            offset if offset + size <= self.length => Ok(Some(self.position + offset)),
            _ => Err(Malformed::Bounds),
        }
    }

    fn scalar<const N: usize>(&self, slot: Slot) -> Result<[u8; N], Malformed> {
        match self.field(slot, N)? {
            Some(at) => array(self.buffer, at),
            None => Ok([0; N]),
        }
    }

    /// A 64-bit field; 0 if it is absent.
    pub(crate) fn u64(&self, slot: Slot) -> Result<u64, Malformed> {
        self.scalar(slot).map(u64::from_le_bytes)
    }

    /// A 32-bit field; 0 if it is absent.
    pub(crate) fn u32(&self, slot: Slot) -> Result<u32, Malformed> {
        self.scalar(slot).map(u32::from_le_bytes)
    }

    /// A 16-bit field; 0 if it is absent.
    pub(crate) fn u16(&self, slot: Slot) -> Result<u16, Malformed> {
        self.scalar(slot).map(u16::from_le_bytes)
    }

    /// An 8-bit field; 0 if it is absent.
    pub(crate) fn u8(&self, slot: Slot) -> Result<u8, Malformed> {
        self.scalar(slot).map(|[byte]: [u8; 1]| byte)
    }

    /// The raw bytes of a vector whose elements have `size` bytes; empty if it is absent.
    pub(crate) fn vector(&self, slot: Slot, size: usize) -> Result<&'a [u8], Malformed> {
        let Some(at) = self.field(slot, 4)? else {
            return Ok(&[]);
        };
        let start = at
            .checked_add(u32_at(self.buffer, at)?)
            .ok_or(Malformed::Bounds)?;
        let bytes = u32_at(self.buffer, start)?.checked_mul(size);
        let first = start + 4;
        let end = bytes.and_then(|bytes| first.checked_add(bytes));
        let end = end.ok_or(Malformed::Bounds)?;
        self.buffer.get(first..end).ok_or(Malformed::Bounds)
    }
}
