//! Finding the members of a cluster that begins, where no list of them is given: by records of the domain name system
//! ([`srv`]), or through another cluster ([`registry`], [`v2`]). Everything here blocks: it is for a start, before the reactors run.

mod registry;
mod registry_client;
mod srv;
mod v2;

pub(crate) use registry_client::join;
pub(crate) use srv::find_by_srv;
pub(crate) use v2::join_v2;
