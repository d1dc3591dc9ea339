//! The proxy's TLS flags mapped onto [`reeve_tls`].

mod client;
mod server;

pub(crate) use client::ClientTls;
pub(crate) use server::ServerTls;

fn optional_path(flag: &str) -> Option<std::path::PathBuf> {
    (!flag.is_empty()).then(|| flag.into())
}
