//! Former names of public items.

use crate::{Connection, ConnectionError};

/// The former name of [`ConnectionError`].
#[deprecated(note = "renamed to `ConnectionError`")]
pub type Goodbye = ConnectionError;

impl Connection {
    /// The former name of [`Connection::error`].
    #[deprecated(note = "renamed to `error`")]
    pub fn goodbye(&self) -> Option<&ConnectionError> {
        self.error()
    }
}
