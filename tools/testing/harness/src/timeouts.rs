//! Timeouts for command-line clients, and assertions on how they exit.

/// Timeouts for etcdctl and `reevectl` that outlast a stall. The defaults are between 2 s and 6 s.
pub const CLIENT_FLAGS: [&str; 3] = [
    "--dial-timeout=30s",
    "--command-timeout=30s",
    "--keepalive-timeout=30s",
];

/// The timeout errors of clients and servers.
const TIMEOUT_ERRORS: [&str; 2] = ["context deadline exceeded", "etcdserver: request timed out"];

/// [`CLIENT_FLAGS`], or no flags if the command sets a timeout itself.
pub fn client_flags(arguments: &[impl AsRef<str>]) -> &'static [&'static str] {
    for argument in arguments {
        let argument: &str = argument.as_ref();
        if argument.starts_with("--") && argument.contains("-timeout") {
            return &[];
        }
    }
    &CLIENT_FLAGS
}

/// Panics with `timed out` if a command exited with a timeout error. Only the `Error:` lines count, because a client also logs the
/// timeouts that it has retried.
#[track_caller]
pub fn assert_no_timeout(code: Option<i32>, stderr: impl AsRef<[u8]>) {
    let stderr = String::from_utf8_lossy(stderr.as_ref());
    let has_failed = code.is_some_and(|code| code != 0);
    let mut errors = stderr.lines().filter(|line| line.starts_with("Error: "));
    if has_failed && errors.any(is_timeout_error) {
        panic!("timed out: {stderr}");
    }
}

/// Asserts that a client's exit code is `Some(0)`. The other arguments format its output. If the first line of that text reports a
/// timeout error, the panic is marked as a timeout.
#[macro_export]
macro_rules! assert_success {
    ($code:expr, $($output:tt)+) => {
        if $code != Some(0) {
            $crate::timeouts::client_failed($code, &format!($($output)+));
        }
    };
}

/// The panic of [`assert_success`].
#[track_caller]
pub fn client_failed(code: Option<i32>, output: &str) -> ! {
    let line = output.lines().next().unwrap_or_default();
    if is_timeout_error(line) || line.contains("DeadlineExceeded") {
        panic!("timed out: {output}");
    }
    panic!("exit code {code:?}: {output}");
}

/// Whether an error message reports a timeout.
pub fn is_timeout_error(message: &str) -> bool {
    TIMEOUT_ERRORS.iter().any(|error| message.contains(error))
}
