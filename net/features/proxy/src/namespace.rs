//! `--namespace`: a prefix that the proxy adds to all keys in requests and strips from responses.

use bytes::Bytes;
use reeve_api::etcdserverpb::{
    Compare, RequestOp, ResponseOp, TxnRequest, TxnResponse, request_op::Request,
    response_op::Response,
};
use reeve_api::mvccpb::KeyValue;
use tonic::Status;

/// The key prefix; empty if there is none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Namespace(Bytes);

impl Namespace {
    pub(crate) fn new(prefix: &str) -> Self {
        Namespace(Bytes::copy_from_slice(prefix.as_bytes()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The range end that covers the whole namespace.
    fn end(&self) -> Bytes {
        let last = self.0.iter().rposition(|byte| *byte != u8::MAX);
        let Some(kept) = last.and_then(|last| self.0.get(..=last)) else {
            return Bytes::from_static(b"\0");
        };
        let mut end = kept.to_vec();
        if let Some(last) = end.last_mut() {
            *last += 1;
        }
        end.into()
    }

    fn with_prefix(&self, key: &Bytes) -> Bytes {
        [&*self.0, &**key].concat().into()
    }

    /// Adds the prefix to a key range.
    pub(crate) fn add_to_range(&self, key: &mut Bytes, end: &mut Bytes) {
        if self.is_empty() {
            return;
        }
        *key = self.with_prefix(key);
        *end = match &**end {
            b"" => Bytes::new(),
            b"\0" => self.end(),
            _ => self.with_prefix(end),
        };
    }

    /// Adds the prefix to a request's key range. An empty key is rejected, because it would address the prefix itself.
    pub(crate) fn add_to_request(&self, key: &mut Bytes, end: &mut Bytes) -> Result<(), Status> {
        if key.is_empty() && !self.is_empty() {
            return Err(Status::invalid_argument("etcdserver: key is not provided"));
        }
        self.add_to_range(key, end);
        Ok(())
    }

    /// Strips the prefix from a key.
    pub(crate) fn strip(&self, key: &mut Bytes) {
        *key = key.slice(self.0.len().min(key.len())..);
    }

    pub(crate) fn strip_from_kvs<'a>(&self, kvs: impl IntoIterator<Item = &'a mut KeyValue>) {
        for kv in kvs {
            self.strip(&mut kv.key);
        }
    }

    /// Drops the keys outside the namespace and strips the prefix from the rest.
    pub(crate) fn filter_and_strip(&self, keys: &mut Vec<Bytes>) {
        keys.retain(|key| key.starts_with(&self.0));
        for key in keys {
            self.strip(key);
        }
    }

    pub(crate) fn add_to_txn(&self, txn: &mut TxnRequest) -> Result<(), Status> {
        for Compare { key, range_end, .. } in &mut txn.compare {
            self.add_to_request(key, range_end)?;
        }
        for RequestOp { request } in txn.success.iter_mut().chain(&mut txn.failure) {
            match request {
                Some(Request::RequestRange(range)) => {
                    self.add_to_request(&mut range.key, &mut range.range_end)?
                }
                Some(Request::RequestPut(put)) => {
                    self.add_to_request(&mut put.key, &mut Bytes::new())?
                }
                Some(Request::RequestDeleteRange(delete)) => {
                    self.add_to_request(&mut delete.key, &mut delete.range_end)?;
                }
                Some(Request::RequestTxn(nested)) => self.add_to_txn(nested)?,
                None => {}
            }
        }
        Ok(())
    }

    pub(crate) fn strip_from_txn(&self, txn: &mut TxnResponse) {
        for ResponseOp { response } in &mut txn.responses {
            match response {
                Some(Response::ResponseRange(range)) => self.strip_from_kvs(&mut range.kvs),
                Some(Response::ResponsePut(put)) => self.strip_from_kvs(&mut put.prev_kv),
                Some(Response::ResponseDeleteRange(delete)) => {
                    self.strip_from_kvs(&mut delete.prev_kvs)
                }
                Some(Response::ResponseTxn(nested)) => self.strip_from_txn(nested),
                None => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prefixed(prefix: &'static [u8], key: &'static str, end: &'static str) -> (Bytes, Bytes) {
        let mut interval = (
            Bytes::from_static(key.as_bytes()),
            Bytes::from_static(end.as_bytes()),
        );
        Namespace(Bytes::from_static(prefix)).add_to_range(&mut interval.0, &mut interval.1);
        interval
    }

    #[test]
    fn intervals_stay_in_the_namespace() {
        let pair = |key: &'static [u8], end: &'static [u8]| {
            (Bytes::from_static(key), Bytes::from_static(end))
        };
        assert_eq!(prefixed(b"ns/", "a", ""), pair(b"ns/a", b""));
        assert_eq!(prefixed(b"ns/", "a", "b"), pair(b"ns/a", b"ns/b"));
        assert_eq!(prefixed(b"ns/", "a", "\0"), pair(b"ns/a", b"ns0"));
        assert_eq!(prefixed(b"n\xff", "a", "\0"), pair(b"n\xffa", b"o"));
        assert_eq!(prefixed(b"\xff", "a", "\0"), pair(b"\xffa", b"\0"));
        assert_eq!(prefixed(b"", "a", "\0"), pair(b"a", b"\0"));
    }

    #[test]
    fn keys_outside_the_namespace_are_hidden() {
        let mut keys = vec![
            Bytes::from("ns/a"),
            Bytes::from("other"),
            Bytes::from("ns/"),
        ];
        Namespace::new("ns/").filter_and_strip(&mut keys);
        assert_eq!(keys, ["a", ""]);
    }
}
