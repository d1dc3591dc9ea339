//! Former names of public items.

use crate::{Connection, ConnectionError};

/// The former name of [`ConnectionError`].
#[deprecated(note = "renamed to `ConnectionError`")]
pub type Goodbye = ConnectionError;

/// The former name of [`crate::limits::OUTPUT_HIGH_WATER_BYTES`].
#[deprecated(note = "renamed to `OUTPUT_HIGH_WATER_BYTES`")]
pub const OUTPUT_ROOM_BYTES: usize = crate::limits::OUTPUT_HIGH_WATER_BYTES;

impl Connection {
    /// The former name of [`Connection::error`].
    #[deprecated(note = "renamed to `error`")]
    pub fn goodbye(&self) -> Option<&ConnectionError> {
        self.error()
    }

    /// The former name of [`Self::pause_window_updates`].
    #[deprecated(note = "renamed to `pause_window_updates`")]
    pub fn hold_receiving(&mut self, hold: bool) {
        self.pause_window_updates(hold);
    }
}
