//! The former public items of this crate.

pub use reeve_cli::{Shell, completion, human_bytes, table};

/// The former name of [`reeve_cli::AtomicFile`].
#[deprecated(note = "use `reeve_cli::AtomicFile`")]
pub type WholeFile = reeve_cli::AtomicFile;

/// The former name of [`reeve_cli::escape_controls`].
#[deprecated(note = "use `reeve_cli::escape_controls`")]
#[must_use]
pub fn harmless(text: &str) -> String {
    reeve_cli::escape_controls(text)
}

/// The former name of [`reeve_cli::join_all`].
#[deprecated(note = "use `reeve_cli::join_all`")]
pub async fn together<T>(futures: impl IntoIterator<Item = impl Future<Output = T>>) -> Vec<T> {
    reeve_cli::join_all(futures).await
}

/// The former path of [`reeve_cli::client`].
#[deprecated(note = "use `reeve_cli::client`")]
pub mod client {
    pub use reeve_cli::client::*;
    #[allow(deprecated)]
    pub use reeve_client::{anybody, described, is_lost, plain};
}
