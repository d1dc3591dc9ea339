//! The proxy's TLS flags mapped onto [`reeve_tls`].

mod accepting;
mod dialling;

pub(crate) use accepting::Accepting;
pub(crate) use dialling::Dialled;

fn if_set(flag: &str) -> Option<std::path::PathBuf> {
    (!flag.is_empty()).then(|| flag.into())
}
