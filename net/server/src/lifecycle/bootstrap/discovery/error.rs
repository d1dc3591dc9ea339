//! The errors of discovery through another cluster.

use super::registry::RegistryError;
use crate::runtime::client::ClientError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum DiscoveryError {
    #[error(transparent)]
    Registry(#[from] RegistryError),
    #[error("discovery: found duplicate id")]
    DuplicateId,
    #[error("discovery: found duplicate name")]
    DuplicateName,
    #[error("discovery: bad discovery endpoint: {0}")]
    Endpoint(reeve_v2::client::ClientError),
    #[error(transparent)]
    Client(ClientError),
    #[error(transparent)]
    Runtime(#[from] std::io::Error),
}
