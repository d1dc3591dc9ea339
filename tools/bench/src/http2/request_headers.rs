//! Request header blocks, encoded once per method and connection.
//!
//! Each header field is added to the peer's HPACK dynamic table by the first request that uses it. After that, a header block is
//! eight or nine one-byte indexes. Every insertion shifts the indexes by one, so a cached block is valid only until the next
//! insertion.

use reeve_http2::hpack::{STATIC_TABLE, write_integer, write_string};

use crate::method::Method;

/// Indexed fields `:method: POST`, `:scheme: http` and `:scheme: https` of the static table.
const METHOD_POST: u8 = 0x83;
const SCHEME_HTTP: u8 = 0x86;
const SCHEME_HTTPS: u8 = 0x87;

const STATIC_ENTRIES: usize = STATIC_TABLE.len();
const STATIC_AUTHORITY: usize = 1;
const STATIC_PATH: usize = 4;
const STATIC_CONTENT_TYPE: usize = 31;
const STATIC_USER_AGENT: usize = 58;

/// The dynamic table size that this encoder needs, in bytes: HTTP/2's initial value.
const REQUIRED_TABLE_BYTES: u32 = 4096;

/// Size of an entry in addition to its name and value (RFC 7541, section 4.1).
const ENTRY_OVERHEAD: usize = 32;

/// Table space reserved for the fields common to all requests. The rest is for paths.
const COMMON_FIELDS_BYTES: usize = 1024;

struct Block {
    bytes: Vec<u8>,
    insertions: usize,
}

/// The encoder of one connection.
pub(super) struct RequestHeaders {
    secure: bool,
    authority: String,
    token: Option<String>,
    /// Insertion number of the first common field; `None` before the first request.
    common: Option<usize>,
    paths: [Option<usize>; Method::COUNT],
    blocks: [Option<Block>; Method::COUNT],
    insertions: usize,
    /// Table space used by paths. Entries are never evicted.
    path_bytes: usize,
    /// The peer's table is too small, so the encoder announces a table size of zero and sends literals.
    without_table: bool,
    must_announce_zero_size: bool,
    /// The peer's table contains an old token and must be cleared.
    must_clear_table: bool,
}

impl RequestHeaders {
    pub(super) fn new(secure: bool, authority: String, token: Option<String>) -> Self {
        let mut headers = Self {
            path_bytes: 0,
            secure,
            authority,
            token,
            common: None,
            paths: [None; Method::COUNT],
            blocks: [const { None }; Method::COUNT],
            insertions: 0,
            without_table: false,
            must_announce_zero_size: false,
            must_clear_table: false,
        };
        headers.without_table = headers.is_oversize();
        headers
    }

    fn is_oversize(&self) -> bool {
        self.authority.len() + self.token.as_ref().map_or(0, String::len) > COMMON_FIELDS_BYTES / 2
    }

    /// Sets the token for subsequent requests. The next block clears the peer's table and refills it, so that the entries never
    /// exceed the initial table size.
    pub(super) fn set_token(&mut self, token: Option<String>) {
        self.token = token;
        self.common = None;
        self.paths = [None; Method::COUNT];
        self.blocks = [const { None }; Method::COUNT];
        self.insertions = 0;
        self.path_bytes = 0;
        if !self.without_table {
            self.without_table = self.is_oversize();
            self.must_announce_zero_size = self.without_table;
            self.must_clear_table = !self.without_table;
        }
    }

    /// Records the peer's table size. A size below the default disables indexing.
    pub(super) fn peer_table_size(&mut self, size: u32) {
        if size < REQUIRED_TABLE_BYTES && !self.without_table {
            self.without_table = true;
            self.must_announce_zero_size = true;
        }
    }

    /// Appends the header block of a call of `method`.
    pub(super) fn write(&mut self, method: Method, out: &mut Vec<u8>) {
        if self.without_table {
            if std::mem::take(&mut self.must_announce_zero_size) {
                write_integer(out, 0x20, 5, 0);
            }
            self.write_fields(method, out, 0x00, 4);
            return;
        }
        if std::mem::take(&mut self.must_clear_table) {
            // Send both size updates, the smaller one first (RFC 7541, section 4.2).
            write_integer(out, 0x20, 5, 0);
            write_integer(out, 0x20, 5, REQUIRED_TABLE_BYTES as usize);
        }
        let slot = method as usize;
        let path_bytes = method.path().len() + ":path".len() + ENTRY_OVERHEAD;
        let unknown = self.paths[slot].is_none();
        if unknown
            && self.path_bytes + path_bytes > REQUIRED_TABLE_BYTES as usize - COMMON_FIELDS_BYTES
        {
            self.write_fields(method, out, 0x00, 4);
            return;
        }
        let valid =
            matches!(&self.blocks[slot], Some(block) if block.insertions == self.insertions);
        if !valid {
            if unknown {
                self.path_bytes += path_bytes;
                self.write_first(method, out);
                return;
            }
            self.blocks[slot] = Some(self.indexed_block(slot));
        }
        if let Some(block) = &self.blocks[slot] {
            out.extend_from_slice(&block.bytes);
        }
    }

    /// Writes a block that adds the missing fields to the table.
    fn write_first(&mut self, method: Method, out: &mut Vec<u8>) {
        if let Some(common) = self.common {
            let position = self.insertions;
            out.extend_from_slice(&[METHOD_POST, self.scheme()]);
            write_integer(out, 0x40, 6, STATIC_PATH);
            write_string(out, method.path().as_bytes());
            self.insertions += 1;
            self.paths[method as usize] = Some(position);
            self.write_common_indexes(common, out);
            return;
        }
        self.write_fields(method, out, 0x40, 6);
        self.paths[method as usize] = Some(0);
        self.common = Some(1);
        self.insertions = 1 + self.common_count();
    }

    /// Writes every field as a literal. `flags` and `prefix` select whether the fields are indexed.
    fn write_fields(&self, method: Method, out: &mut Vec<u8>, flags: u8, prefix: u8) {
        out.extend_from_slice(&[METHOD_POST, self.scheme()]);
        let mut literal = |name_index: usize, name: &[u8], value: &[u8]| {
            write_integer(out, flags, prefix, name_index);
            if name_index == 0 {
                write_string(out, name);
            }
            write_string(out, value);
        };
        literal(STATIC_PATH, b"", method.path().as_bytes());
        literal(STATIC_AUTHORITY, b"", self.authority.as_bytes());
        literal(0, b"te", b"trailers");
        literal(STATIC_CONTENT_TYPE, b"", b"application/grpc");
        literal(
            STATIC_USER_AGENT,
            b"",
            concat!("reeve-bench/", env!("CARGO_PKG_VERSION")).as_bytes(),
        );
        if let Some(token) = &self.token {
            literal(0, b"token", token.as_bytes());
        }
    }

    fn indexed_block(&self, slot: usize) -> Block {
        let mut bytes = vec![METHOD_POST, self.scheme()];
        if let (Some(path), Some(common)) = (self.paths[slot], self.common) {
            write_integer(&mut bytes, 0x80, 7, self.index_of(path));
            self.write_common_indexes(common, &mut bytes);
        }
        Block {
            bytes,
            insertions: self.insertions,
        }
    }

    fn write_common_indexes(&self, common: usize, out: &mut Vec<u8>) {
        for position in common..common + self.common_count() {
            write_integer(out, 0x80, 7, self.index_of(position));
        }
    }

    /// Current index of the entry that was inserted as number `position`.
    fn index_of(&self, position: usize) -> usize {
        STATIC_ENTRIES + self.insertions - position
    }

    fn common_count(&self) -> usize {
        4 + usize::from(self.token.is_some())
    }

    fn scheme(&self) -> u8 {
        if self.secure {
            SCHEME_HTTPS
        } else {
            SCHEME_HTTP
        }
    }
}
