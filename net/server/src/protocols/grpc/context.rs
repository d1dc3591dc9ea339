//! The context of a call: its method, metadata, deadline and connection.

use super::metadata::Metadata;
use crate::metrics::MethodCounts;
use crate::runtime::client_load::{ClientLoad, Pass};
use crate::runtime::transport::RemoteAddress;
use bytes::Bytes;
use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::time::Instant;

/// Information shared by all calls of one connection.
#[derive(Debug)]
pub(crate) struct ConnectionInfo {
    /// The client's address.
    pub(crate) remote: RemoteAddress,
    /// Index of the reactor that owns the connection.
    pub(crate) reactor: usize,
    /// The common name of the client certificate, if certificate authentication is enabled.
    pub(crate) certificate_name: Option<String>,
    pub(crate) load: Rc<ClientLoad>,
    /// Set once the connection has a watcher that its reads can notify.
    pub(crate) read_observer: OnceCell<ReadObserver>,
}

type OnRead = dyn Fn(&Bytes, i64);

/// A callback for the key and the revision of a linearizable read.
pub(crate) struct ReadObserver(Box<OnRead>);

impl ReadObserver {
    pub(crate) fn on_read(&self, key: &Bytes, revision: i64) {
        (self.0)(key, revision);
    }
}

impl<F: Fn(&Bytes, i64) + 'static> From<F> for ReadObserver {
    fn from(on_read: F) -> Self {
        ReadObserver(Box::new(on_read))
    }
}

impl std::fmt::Debug for ReadObserver {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str("ReadObserver")
    }
}

/// The method, metadata, deadline and connection of a call.
#[derive(Clone, Debug)]
pub(crate) struct RequestContext {
    pub(crate) path: &'static str,
    pub(crate) metadata: Metadata,
    pub(crate) deadline: Option<Instant>,
    pub(crate) connection: Rc<ConnectionInfo>,
    /// The method's metrics, which count messages and status codes.
    pub(crate) counts: MethodCounts,
    /// Set if the client's limits have admitted the request before it arrived.
    pub(crate) passes: Option<Rc<RefCell<Vec<Pass>>>>,
}

impl RequestContext {
    /// The method path, such as `/etcdserverpb.KV/Put`.
    pub(crate) fn path(&self) -> &'static str {
        self.path
    }

    /// The headers of the call.
    pub(crate) fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    /// The client's deadline. The transport ends the call automatically at that time, so a handler needs this only to propagate it.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// The client's address.
    pub(crate) fn remote(&self) -> &RemoteAddress {
        &self.connection.remote
    }

    /// The common name of the verified client certificate.
    pub(crate) fn certificate_name(&self) -> Option<&str> {
        self.connection.certificate_name.as_deref()
    }
}
