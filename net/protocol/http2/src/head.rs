//! Request heads (the validated headers of a request), and a cache for repeated header blocks.

use crate::{
    field::{Field, FieldKind},
    hpack::{Decoder, FieldList, HpackError},
};
use std::{cell::Cell, fmt, rc::Rc};

/// Header blocks cached per connection. This is about the number of methods that a client alternates between.
const CACHED_HEADS: usize = 4;
/// Longer header blocks are not cached, because comparing them would not pay off.
const CACHED_BLOCK_BYTES: usize = 512;
/// A header list above this size is not kept for comparison with the next request.
const KEPT_LIST_BYTES: usize = 4 * 1024;

/// The method of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// GET
    Get,
    /// HEAD
    Head,
    /// POST, which all gRPC requests use.
    Post,
    /// OPTIONS
    Options,
    /// Any other; its name is in [`RequestHead::method_name`].
    Other,
}

/// The kind of body that the `content-type` declares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContentKind {
    /// There is no `content-type`.
    None,
    /// `application/grpc`, alone or followed by `+` or `;`.
    Grpc,
    /// Anything else.
    Other,
}

/// The head of a request, validated according to RFC 9113, section 8.
///
/// Requests on a connection that differ only in `grpc-timeout` share one head.
pub struct RequestHead {
    method: Method,
    content_kind: ContentKind,
    te_trailers: bool,
    method_field: Rc<Field>,
    scheme: Rc<Field>,
    path: Rc<Field>,
    authority: Option<Rc<Field>>,
    content_type: Option<Rc<Field>>,
    content_length: Option<u64>,
    metadata: Vec<Rc<Field>>,
    memo: Cell<u32>,
}

impl RequestHead {
    /// The method.
    #[inline]
    pub fn method(&self) -> Method {
        self.method
    }

    /// The raw `:method` value.
    pub fn method_name(&self) -> &[u8] {
        self.method_field.value()
    }

    /// The `:scheme` value, normally `http` or `https`.
    pub fn scheme(&self) -> &[u8] {
        self.scheme.value()
    }

    /// The path: it begins with `/`, or is `*`.
    #[inline]
    pub fn path(&self) -> &[u8] {
        self.path.value()
    }

    /// The requested host and port: `:authority`, or else `host`.
    pub fn authority(&self) -> Option<&[u8]> {
        match &self.authority {
            Some(field) => Some(field.value()),
            None => self
                .metadata
                .iter()
                .find(|field| field.name() == b"host")
                .map(|f| f.value()),
        }
    }

    /// The kind of body that the `content-type` declares.
    #[inline]
    pub fn content_kind(&self) -> ContentKind {
        self.content_kind
    }

    /// The `content-type`.
    pub fn content_type(&self) -> Option<&[u8]> {
        self.content_type.as_ref().map(|field| field.value())
    }

    /// Whether `te: trailers` is present, as gRPC requires.
    pub fn te_trailers(&self) -> bool {
        self.te_trailers
    }

    /// The `content-length`. The connection checks it against the body.
    pub fn content_length(&self) -> Option<u64> {
        self.content_length
    }

    /// All other fields, in order. `grpc-timeout` is not among them; it is a field of `Event::Request`.
    #[inline]
    pub fn metadata(&self) -> &[Rc<Field>] {
        &self.metadata
    }

    /// The first field of a kind among the metadata.
    pub fn find(&self, kind: FieldKind) -> Option<&Field> {
        self.metadata
            .iter()
            .find(|field| field.kind() == kind)
            .map(|field| &**field)
    }

    /// A number that the application can cache with the head, initially 0. All requests with this head share the number, so it can
    /// identify the handler for the path, for example.
    #[inline]
    pub fn memo(&self) -> u32 {
        self.memo.get()
    }

    /// Sets [`RequestHead::memo`].
    #[inline]
    pub fn set_memo(&self, memo: u32) {
        self.memo.set(memo);
    }

    /// Validates `list` and builds a head. Also returns the approximate memory that only this head holds.
    fn assemble(list: &FieldList) -> Result<(RequestHead, usize), Malformed> {
        let mut parts = Parts::default();
        for field in &list.fields {
            parts.add_field(field)?;
        }
        parts.finish(list)
    }
}

impl fmt::Debug for RequestHead {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_struct("RequestHead")
            .field("method", &self.method_field)
            .field("scheme", &self.scheme)
            .field("authority", &self.authority)
            .field("path", &self.path)
            .field("content_type", &self.content_type)
            .field("metadata", &self.metadata)
            .finish_non_exhaustive()
    }
}

/// The request is malformed (RFC 9113, section 8.1.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Malformed;

/// A head under construction.
#[derive(Default)]
struct Parts {
    method: Option<Rc<Field>>,
    scheme: Option<Rc<Field>>,
    path: Option<Rc<Field>>,
    authority: Option<Rc<Field>>,
    content_type: Option<Rc<Field>>,
    content_length: Option<u64>,
    te_trailers: bool,
    has_regular_field: bool,
    metadata: Vec<Rc<Field>>,
}

impl Parts {
    fn add_field(&mut self, field: &Rc<Field>) -> Result<(), Malformed> {
        let pseudo = match field.kind() {
            FieldKind::Malformed => return Err(Malformed),
            FieldKind::Method => &mut self.method,
            FieldKind::Scheme => &mut self.scheme,
            FieldKind::Path => &mut self.path,
            FieldKind::Authority => &mut self.authority,
            _ => return self.add_regular_field(field),
        };
        if self.has_regular_field || pseudo.is_some() {
            return Err(Malformed);
        }
        *pseudo = Some(Rc::clone(field));
        Ok(())
    }

    fn add_regular_field(&mut self, field: &Rc<Field>) -> Result<(), Malformed> {
        self.has_regular_field = true;
        match field.kind() {
            FieldKind::Te => self.te_trailers = true,
            FieldKind::ContentType if self.content_type.is_none() => {
                self.content_type = Some(Rc::clone(field));
            }
            FieldKind::ContentLength => {
                let length = parse_decimal(field.value()).ok_or(Malformed)?;
                if self
                    .content_length
                    .replace(length)
                    .is_some_and(|before| before != length)
                {
                    return Err(Malformed);
                }
            }
            _ => self.metadata.push(Rc::clone(field)),
        }
        Ok(())
    }

    fn finish(mut self, list: &FieldList) -> Result<(RequestHead, usize), Malformed> {
        let (Some(method_field), Some(scheme), Some(path)) = (self.method, self.scheme, self.path)
        else {
            return Err(Malformed);
        };
        let method = match method_field.value() {
            b"GET" => Method::Get,
            b"HEAD" => Method::Head,
            b"POST" => Method::Post,
            b"OPTIONS" => Method::Options,
            b"" | b"CONNECT" => return Err(Malformed),
            _ => Method::Other,
        };
        if !path.value().starts_with(b"/") && (method != Method::Options || path.value() != b"*") {
            return Err(Malformed);
        }
        self.metadata.shrink_to_fit();
        let fields_bytes = self.metadata.len() * size_of::<Rc<Field>>();
        let own_bytes = size_of::<RequestHead>() + fields_bytes + list.own_bytes;
        let head = RequestHead {
            method,
            content_kind: content_kind(self.content_type.as_deref()),
            te_trailers: self.te_trailers,
            method_field,
            scheme,
            path,
            authority: self.authority,
            content_type: self.content_type,
            content_length: self.content_length,
            metadata: self.metadata,
            memo: Cell::new(0),
        };
        Ok((head, own_bytes))
    }
}

fn content_kind(field: Option<&Field>) -> ContentKind {
    let Some(field) = field else {
        return ContentKind::None;
    };
    let prefix = b"application/grpc";
    let value = field.value();
    match value.split_at_checked(prefix.len()) {
        Some((head, rest)) if head.eq_ignore_ascii_case(prefix) => match rest.first() {
            None | Some(b'+' | b';') => ContentKind::Grpc,
            Some(_) => ContentKind::Other,
        },
        _ => ContentKind::Other,
    }
}

fn parse_decimal(text: &[u8]) -> Option<u64> {
    if text.is_empty() {
        return None;
    }
    text.iter().try_fold(0_u64, |number, digit| {
        let digit = digit.checked_sub(b'0').filter(|digit| *digit < 10)?;
        number.checked_mul(10)?.checked_add(u64::from(digit))
    })
}

/// The result of decoding a request's header block.
#[derive(Debug)]
pub(crate) enum Block {
    /// A valid request.
    Request {
        head: Rc<RequestHead>,
        timeout: Option<Rc<Field>>,
        /// The approximate memory that is held for this request alone.
        own_bytes: usize,
    },
    /// The header list exceeds a limit.
    TooLarge,
    /// The request is malformed.
    Malformed,
}

/// A decoded header block, valid until the HPACK dynamic table changes.
#[derive(Debug)]
struct CachedHead {
    generation: u64,
    block: Vec<u8>,
    head: Rc<RequestHead>,
    timeout: Option<Rc<Field>>,
}

/// Reads the header blocks of a connection.
#[derive(Debug)]
pub(crate) struct HeadReader {
    decoder: Decoder,
    list: FieldList,
    /// The most recent head, and the fields that it was built from.
    last: Option<(Rc<RequestHead>, Vec<Rc<Field>>)>,
    cache: Vec<CachedHead>,
    next_eviction_slot: usize,
}

impl HeadReader {
    pub(crate) fn new() -> Self {
        HeadReader {
            decoder: Decoder::new(),
            list: FieldList::default(),
            last: None,
            cache: Vec::new(),
            next_eviction_slot: 0,
        }
    }

    /// Reads the block of a request.
    #[inline]
    pub(crate) fn request(&mut self, block: &[u8]) -> Result<Block, HpackError> {
        let generation = self.decoder.generation();
        for cached_head in &self.cache {
            if cached_head.generation == generation && cached_head.block == block {
                let head = Rc::clone(&cached_head.head);
                return Ok(Block::Request {
                    head,
                    timeout: cached_head.timeout.clone(),
                    own_bytes: 0,
                });
            }
        }
        self.decode_request(block)
    }

    /// Decodes and discards a block, which keeps the HPACK state in sync.
    pub(crate) fn skip(&mut self, block: &[u8]) -> Result<(), HpackError> {
        self.list.clear();
        self.decoder.decode(block, &mut self.list)?;
        self.clear_list();
        Ok(())
    }

    /// Decodes the trailers of a request, and returns whether they are valid.
    pub(crate) fn trailers(&mut self, block: &[u8]) -> Result<bool, HpackError> {
        self.list.clear();
        self.decoder.decode(block, &mut self.list)?;
        let is_forbidden = |field: &Rc<Field>| {
            field.kind() == FieldKind::Malformed || field.name().starts_with(b":")
        };
        let valid = !self.list.too_large && !self.list.fields.iter().any(is_forbidden);
        self.clear_list();
        Ok(valid)
    }

    fn decode_request(&mut self, block: &[u8]) -> Result<Block, HpackError> {
        let generation = self.decoder.generation();
        self.list.clear();
        self.decoder.decode(block, &mut self.list)?;
        if self.list.too_large {
            self.clear_list();
            return Ok(Block::TooLarge);
        }
        let (head, own_bytes) = match &self.last {
            Some((head, fields)) if *fields == self.list.fields => (Rc::clone(head), 0),
            _ => match RequestHead::assemble(&self.list) {
                Ok((head, own_bytes)) => (Rc::new(head), own_bytes),
                Err(Malformed) => {
                    self.clear_list();
                    return Ok(Block::Malformed);
                }
            },
        };
        let timeout = self.list.timeout.take();
        self.cache_head(generation, block, &head, timeout.as_ref());
        Ok(Block::Request {
            head,
            timeout,
            own_bytes,
        })
    }

    fn cache_head(
        &mut self,
        generation: u64,
        block: &[u8],
        head: &Rc<RequestHead>,
        timeout: Option<&Rc<Field>>,
    ) {
        if self.list.bytes > KEPT_LIST_BYTES {
            self.last = None;
            return self.clear_list();
        }
        let before = self
            .last
            .take()
            .map(|(_, fields)| fields)
            .unwrap_or_default();
        let fields = std::mem::replace(&mut self.list.fields, before);
        self.last = Some((Rc::clone(head), fields));
        self.list.clear();
        if generation == self.decoder.generation() && block.len() <= CACHED_BLOCK_BYTES {
            let head = Rc::clone(head);
            let entry = CachedHead {
                generation,
                block: block.to_vec(),
                head,
                timeout: timeout.cloned(),
            };
            self.cache_entry(entry);
        }
    }

    fn cache_entry(&mut self, entry: CachedHead) {
        if self.cache.len() < CACHED_HEADS {
            self.cache.push(entry);
        } else if let Some(slot) = self.cache.get_mut(self.next_eviction_slot) {
            *slot = entry;
            self.next_eviction_slot = (self.next_eviction_slot + 1) % CACHED_HEADS;
        }
    }

    /// Drops the fields, and frees the memory of an unusually long list.
    fn clear_list(&mut self) {
        self.list.clear();
        self.list.fields.shrink_to(32);
    }
}
