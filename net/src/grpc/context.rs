//! The context of a call: its method, metadata, deadline and connection.

use super::metadata::Metadata;
use crate::metrics::MethodCounts;
use crate::transport::RemoteAddress;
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
}

/// The method, metadata, deadline and connection of a call.
#[derive(Clone, Debug)]
pub struct RequestContext {
    pub(crate) path: &'static str,
    pub(crate) metadata: Metadata,
    pub(crate) deadline: Option<Instant>,
    pub(crate) connection: Rc<ConnectionInfo>,
    /// The method's metrics, which count messages and status codes.
    pub(crate) counts: MethodCounts,
}

impl RequestContext {
    /// The method path, such as `/etcdserverpb.KV/Put`.
    pub fn path(&self) -> &'static str {
        self.path
    }

    /// The headers of the call.
    pub fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    /// The client's deadline. The transport ends the call automatically at that time, so a handler needs this only to propagate it.
    pub fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// The client's address.
    pub fn remote(&self) -> &RemoteAddress {
        &self.connection.remote
    }

    /// The common name of the verified client certificate.
    pub fn certificate_name(&self) -> Option<&str> {
        self.connection.certificate_name.as_deref()
    }

    /// Index of the reactor on which the handler runs, from 0.
    pub fn reactor(&self) -> usize {
        self.connection.reactor
    }
}
