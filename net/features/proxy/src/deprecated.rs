//! Former names of public items.

/// The former name of [`is_proxy_command`](crate::is_proxy_command).
#[deprecated(note = "use `is_proxy_command`")]
#[must_use]
pub fn is_meant(arguments: &[String]) -> bool {
    crate::is_proxy_command(arguments)
}
