//! The primitive encodings used in rows: varints (LEB128) and little-endian words.

/// Appends a number in LEB128: seven bits a byte, lowest first, the high bit set on all but the
/// last. Protobuf calls it a varint.
#[inline]
pub(crate) fn put_varint(into: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        into.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    into.push(number.to_le_bytes()[0]);
}

/// How many bytes [`put_varint`] appends.
#[inline(always)]
pub(crate) fn varint_length(number: u64) -> usize {
    (64 - number.leading_zeros() as usize).div_ceil(7).max(1)
}

/// Decodes a row field by field. Each method returns `None` if the bytes are malformed, and the caller reports which row it was.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RowReader<'a> {
    rest: &'a [u8],
}

impl<'a> RowReader<'a> {
    pub(crate) fn new(row: &'a [u8]) -> Self {
        Self { rest: row }
    }

    #[inline]
    pub(crate) fn byte(&mut self) -> Option<u8> {
        let (&first, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(first)
    }

    #[inline(always)]
    pub(crate) fn varint(&mut self) -> Option<u64> {
        let bits = |byte: &u8, index: u32| u64::from(byte & 0x7f) << (7 * index);
        let number;
        (number, self.rest) = match self.rest {
            [a @ ..0x80, rest @ ..] => (bits(a, 0), rest),
            [a, b @ ..0x80, rest @ ..] => (bits(a, 0) | bits(b, 1), rest),
            [a, b, c @ ..0x80, rest @ ..] => (bits(a, 0) | bits(b, 1) | bits(c, 2), rest),
            _ => self.long_varint()?,
        };
        Some(number)
    }

    /// The next varint and the bytes after it. It takes a copy of the reader, so that the caller can keep its own in registers.
    fn long_varint(self) -> Option<(u64, &'a [u8])> {
        let mut number = 0_u64;
        for (index, &byte) in self.rest.iter().enumerate().take(10) {
            let bits = u64::from(byte & 0x7f);
            number |= bits << (7 * index);
            if byte < 0x80 {
                // The tenth byte holds only one bit. Anything more would overflow 64 bits.
                if index == 9 && byte > 1 {
                    return None;
                }
                return Some((number, self.rest.get(index + 1..)?));
            }
        }
        None
    }

    /// Reads a varint that holds a length or a count.
    #[inline(always)]
    pub(crate) fn length(&mut self) -> Option<usize> {
        usize::try_from(self.varint()?).ok()
    }

    /// Reads a varint that holds a non-negative `i64`.
    #[inline(always)]
    pub(crate) fn number(&mut self) -> Option<i64> {
        i64::try_from(self.varint()?).ok()
    }

    /// Reads eight bytes as a little-endian number.
    #[inline]
    pub(crate) fn word(&mut self) -> Option<i64> {
        let (word, rest) = self.rest.split_first_chunk::<8>()?;
        self.rest = rest;
        Some(i64::from_le_bytes(*word))
    }

    #[inline]
    pub(crate) fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        Some(taken)
    }

    /// The unread bytes.
    #[inline]
    pub(crate) fn rest(self) -> &'a [u8] {
        self.rest
    }

    #[inline]
    pub(crate) fn is_empty(self) -> bool {
        self.rest.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_of_every_length_are_read_back_unless_truncated() {
        for number in (0..64).flat_map(|bits| [1 << bits, u64::MAX >> bits, (1 << bits) - 1]) {
            let mut bytes = Vec::new();
            put_varint(&mut bytes, number);
            assert_eq!(RowReader::new(&bytes[..bytes.len() - 1]).varint(), None);

            bytes.push(0x81);
            let mut reader = RowReader::new(&bytes);
            assert_eq!(
                (reader.varint(), reader.rest()),
                (Some(number), &[0x81][..])
            );
        }
    }
}
