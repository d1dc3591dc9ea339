//! Deprecated names, kept for programs that use this crate as a library.

use crate::{DialerStatus, Hello, Local, Refusal, Welcome, check_hello};

/// The old name of [`DialerStatus`].
#[deprecated(note = "renamed to `DialerStatus`")]
pub type Standing = DialerStatus;

/// The old name of [`check_hello`].
///
/// # Errors
/// Why the link is rejected.
#[deprecated(note = "renamed to `check_hello`")]
pub fn judge(hello: &Hello, local: &Local, status: DialerStatus) -> Result<Welcome, Refusal> {
    check_hello(hello, local, status)
}
