//! Logs rejected connections. Each new reason is logged promptly, but repetitions are rate-limited so that a client cannot flood
//! the log.

use super::RemoteAddress;
use crate::runtime::log::RepeatedLines;

/// The recently logged rejections.
#[derive(Debug, Default)]
pub(crate) struct Rejections(RepeatedLines);

impl Rejections {
    /// Logs a rejected connection with etcd's message. `endpoint` is `client` or `peer`.
    pub(crate) fn report(
        &self,
        endpoint: &str,
        remote: &RemoteAddress,
        server_name: &str,
        error: &str,
    ) {
        if let Some(repeated) = self.should_log(format!("{} {error}", remote.source())) {
            crate::warn!(
                format!("rejected connection on {endpoint} endpoint"),
                "remote-addr" => remote.to_string(),
                "server-name" => server_name.to_owned(),
                "error" => error.to_owned(),
                "repeated" => repeated,
            );
        }
    }

    /// If this rejection should be logged now, returns the number of repetitions suppressed since it was last logged.
    pub(crate) fn should_log(&self, rejection: String) -> Option<u64> {
        self.0.should_log(rejection)
    }
}
